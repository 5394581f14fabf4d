package main

import (
	"bytes"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// Compiling a mutant takes far longer than testing it. So most mutants are compiled together into one copy of the
// library, and the environment says which of them is active. That copy is a mutant schema (Untch, Offutt and Harrold,
// "Mutation analysis using mutant schemata", 1993).
//
// Invariant: with a mutant active, the schema behaves as the patched library does. A mutant for which that is not
// evident stays out, and is compiled by itself.
const (
	activeVariable = "REDISLOCK_MUTANT"      // the name of the active mutant
	rootVariable   = "REDISLOCK_MUTANT_ROOT" // the copy of the repository from which Lua scripts are read

	scriptLoader = "internal/protocol/script.go"
	scriptFolder = "internal/protocol/lua/"

	// support is added to each package of the schema that has a mutant.
	support = `package %s

import "os"

var activeMutant = os.Getenv("` + activeVariable + `")

func readMutantScript(name string) ([]byte, error) {
	return os.ReadFile(os.Getenv("` + rootVariable + `") + "/internal/protocol/" + name)
}
`
)

// An insertion is a text that goes into a file, at an offset in bytes.
type insertion struct {
	at   int
	text string
}

// writeSchema turns the copy of the repository under root into the schema, and marks the mutants that are in it.
func writeSchema(root string, mutants []*mutant) error {
	all := map[string][]insertion{scriptLoader: nil}
	for _, m := range mutants {
		own, err := m.insertions(root)
		if errors.Is(err, errAlone) {
			continue
		}
		if err != nil {
			return fmt.Errorf("%s: %w", m.name, err)
		}
		m.inSchema = true
		for file, more := range own {
			all[file] = append(all[file], more...)
		}
	}
	for _, file := range slices.Sorted(maps.Keys(all)) {
		path := filepath.Join(root, file)
		s, err := readSource(path)
		if err != nil {
			return err
		}
		text := insert(s.text, all[file])
		if file == scriptLoader {
			text = bytes.ReplaceAll(text, []byte("texts.ReadFile("), []byte("readMutantScript("))
		}
		err = errors.Join(os.WriteFile(path, text, 0o644),
			os.WriteFile(filepath.Join(filepath.Dir(path), "mutants.go"), fmt.Appendf(nil, support, s.pkg), 0o644))
		if err != nil {
			return err
		}
	}
	return nil
}

func insert(text []byte, insertions []insertion) []byte {
	slices.SortStableFunc(insertions, func(a, b insertion) int { return b.at - a.at })
	for _, i := range insertions {
		text = slices.Concat(text[:i.at], []byte(i.text), text[i.at:])
	}
	return text
}

var errAlone = errors.New("the mutant has to be compiled by itself")

// insertions returns what a mutant adds to the schema, by file, or errAlone. A change to a script of
// the protocol adds nothing.
func (m *mutant) insertions(root string) (all map[string][]insertion, err error) {
	before := make(map[string]source)
	for _, h := range m.hunks {
		switch {
		case strings.HasPrefix(h.file, scriptFolder):
		case !strings.HasSuffix(h.file, ".go"): // it is embedded
			return nil, errAlone
		default:
			if before[h.file], err = readSource(filepath.Join(root, h.file)); err != nil {
				return nil, err
			}
		}
	}
	undo, err := m.apply(root)
	defer func() { err = errors.Join(err, undo()) }()
	if err != nil {
		return nil, err
	}
	all = make(map[string][]insertion)
	for file := range before {
		after, err := readSource(filepath.Join(root, file))
		if err != nil {
			return nil, err
		}
		if all[file], err = branches(m.name, before[file], after); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// branches returns, for each function that differs, a first statement that runs the changed body if the mutant is active.
func branches(name string, before, after source) (all []insertion, err error) {
	if before.frame != after.frame {
		return nil, errAlone
	}
	for i, changed := range after.functions {
		original, body := before.functions[i], after.body(changed)
		if body == before.body(original) {
			continue
		}
		if !canBeNested(changed) {
			return nil, errAlone
		}
		if changed.Type.Results == nil {
			body += "\nreturn"
		}
		all = append(all, insertion{offset(original.Body.Lbrace) + 1, fmt.Sprintf("\nif activeMutant == %q {%s}\n", name, body)})
	}
	return all, nil
}

// canBeNested reports whether the body of a function means the same in a block of its own, beside another copy. A label
// would be there twice, and a := that assigns to a parameter or result would declare a new variable.
func canBeNested(f *ast.FuncDecl) bool {
	for node := range ast.Preorder(f.Body) {
		if _, ok := node.(*ast.LabeledStmt); ok {
			return false
		}
	}
	outer := namesIn(&ast.FuncDecl{Recv: f.Recv, Name: f.Name, Type: f.Type})
	delete(outer, "_")
	return !slices.ContainsFunc(f.Body.List, func(s ast.Stmt) bool {
		assign, ok := s.(*ast.AssignStmt)
		return ok && assign.Tok == token.DEFINE &&
			slices.ContainsFunc(assign.Lhs, func(name ast.Expr) bool { return outer[name.(*ast.Ident).Name] })
	})
}

// A source is a parsed Go file.
type source struct {
	text      []byte
	pkg       string
	functions []*ast.FuncDecl
	frame     string // the text without the bodies of the functions
}

func readSource(path string) (source, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return source{}, err
	}
	file, err := parser.ParseFile(token.NewFileSet(), path, text, parser.SkipObjectResolution)
	if err != nil {
		return source{}, err
	}
	s, at := source{text: text, pkg: file.Name.Name}, 0
	for _, decl := range file.Decls {
		if f, ok := decl.(*ast.FuncDecl); ok && f.Body != nil {
			s.functions = append(s.functions, f)
			s.frame += string(text[at:offset(f.Body.Lbrace)])
			at = offset(f.Body.Rbrace)
		}
	}
	s.frame += string(text[at:])
	return s, nil
}

// body returns what stands between the braces of a function.
func (s source) body(f *ast.FuncDecl) string {
	return string(s.text[offset(f.Body.Lbrace)+1 : offset(f.Body.Rbrace)])
}

// offset converts a position in the only file of a token.FileSet, which counts from 1.
func offset(at token.Pos) int { return int(at) - 1 }
