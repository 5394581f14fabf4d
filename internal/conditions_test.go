package internal

import (
	"go/ast"
	"go/token"
	"testing"
)

// logical returns the expression if it is an && or an ||, and otherwise nil.
func logical(n ast.Node) *ast.BinaryExpr {
	if e, ok := n.(*ast.BinaryExpr); ok && (e.Op == token.LAND || e.Op == token.LOR) {
		return e
	}
	return nil
}

// terms counts what a condition joins with && and ||, also within brackets and negations.
func terms(e ast.Expr) int {
	e = ast.Unparen(e)
	if not, ok := e.(*ast.UnaryExpr); ok {
		return terms(not.X)
	}
	if e := logical(e); e != nil {
		return terms(e.X) + terms(e.Y)
	}
	return 1
}

// changesState reports whether the statement before a condition does more than declare variables.
func changesState(init ast.Stmt) bool {
	assign, ok := init.(*ast.AssignStmt)
	return init != nil && (!ok || assign.Tok != token.DEFINE)
}

// A reader can take each condition in at a glance: few have four or more terms, && and || are not mixed without brackets,
// and the header of an if or a switch assigns nothing.
func TestConditionsAreEasyToRead(t *testing.T) {
	p := loadLibrary(t)
	lines, long := 0, []token.Position(nil)
	for _, body := range p.bodies {
		lines += p.files.Position(body.End()).Line - p.files.Position(body.Pos()).Line
		var counted token.Pos // the end of the last long condition
		for n := range ast.Preorder(body) {
			at := p.files.Position(n.Pos())
			if s, ok := n.(*ast.IfStmt); ok && changesState(s.Init) {
				t.Errorf("%v: the if changes state in its condition", at)
			}
			if s, ok := n.(*ast.SwitchStmt); ok && changesState(s.Init) {
				t.Errorf("%v: the switch changes state in its header", at)
			}
			e := logical(n)
			if e == nil {
				continue
			}
			for _, side := range []ast.Expr{e.X, e.Y} {
				if inner := logical(side); inner != nil && inner.Op != e.Op {
					t.Errorf("%v: && and || are mixed without brackets", at)
				}
			}
			if e.Pos() > counted && terms(e) >= 4 {
				long, counted = append(long, at), e.End()
			}
		}
	}
	if limit := lines / 400; len(long) > limit {
		t.Errorf("more than %d conditions have four or more terms: %v", limit, long)
	}
}
