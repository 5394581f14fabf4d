package main

import (
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/exp/apidiff"
)

// wantedBreaks has, by package, the incompatible changes for which the changelog has an upgrade step.
var wantedBreaks = map[string][]string{
	rootPath: {
		"KeyspaceAuto: value changed from 0 to 3", "KeyspacePassive: value changed from 3 to 0",
		fmt.Sprintf("Once: changed from %[1]s) (T, error) to %[1]s, ...LockOption) (T, error)",
			"func[T any](context.Context, *LockManager, string, time.Duration, func(context.Context) (value T, found bool, err error), func(context.Context) (T, error)"),
	},
	rootPath + "/adapters/goose": {
		fmt.Sprintf("New: changed from %[1]s github.com/pressly/goose/v3/lock.Locker to %[1]s *Lock",
			"func(*"+rootPath+".LockManager, string, ..."+rootPath+".LockOption)"),
	},
}

// A program that compiles with a released commit compiles with the checkout, but for wantedBreaks. The previous release
// can stand for the earlier ones, as it has passed this test itself.
func TestAPIIsCompatible(t *testing.T) {
	for _, commit := range tested(format1) {
		t.Run(commit, func(t *testing.T) { compareAPI(t, commit) })
	}
}

func compareAPI(t *testing.T, commit string) {
	r, old := checkout(t), released(t, commit)
	compared := 0
	for file := range strings.FieldsSeq(must(t, r.dir, nil, "git", "ls-tree", "-r", "--name-only", commit)) {
		f := folder(path.Dir(file))
		if path.Base(file) != "go.mod" || !f.public() || f == command {
			continue
		}
		packages := publicPackages(t, filepath.Join(old, string(f)))
		before, now := load(t, filepath.Join(old, string(f)), "", packages), load(t, r.file(f, ""), checkoutTags, packages)
		for i, name := range packages {
			wanted := func(change string) bool { return slices.Contains(wantedBreaks[name], change) }
			assert.Empty(t, slices.DeleteFunc(breaks(before[i], now[i]), wanted), name)
			compared++
		}
	}
	want := 15 // the library, fence, redislocktest, otel, ui, ui/survey and nine adapters
	if !slices.Contains(format1[:2], commit) {
		want++ // adapters/pgx
	}
	require.Equal(t, want, compared)
}

// load returns the types of some packages of a module.
func load(t *testing.T, dir, tags string, packages []string) (loaded []*types.Package) {
	exports := make(map[string]string)
	args := append([]string{"list", "-race", "-tags=" + tags, "-export", "-f", "{{.ImportPath}} {{.Export}}"}, packages...)
	for line := range strings.SplitSeq(must(t, dir, nil, "go", args...), "\n") {
		name, file, _ := strings.Cut(line, " ")
		exports[name] = file
	}
	from := importer.ForCompiler(token.NewFileSet(), "gc", func(name string) (io.ReadCloser, error) { return os.Open(exports[name]) })
	for _, name := range packages {
		pkg, err := from.Import(name)
		require.NoError(t, err)
		loaded = append(loaded, pkg)
	}
	return loaded
}

// breaks returns the incompatible changes of a package.
//
// apidiff knows the target of an alias only by its name. So it reports a target that moves between internal packages,
// which no program can notice, and misses one that loses a method. Both are corrected here.
func breaks(before, now *types.Package) (found []string) {
	changed := regexp.MustCompile(`: changed from (.*) to (.*)$`)
	for _, change := range apidiff.Changes(before, now).Changes {
		sides := changed.FindStringSubmatch(change.Message)
		moved := sides != nil && byAliases(before, sides[1]) == byAliases(now, sides[2])
		if !change.Compatible && !moved {
			found = append(found, change.Message)
		}
	}
	for _, name := range before.Scope().Names() {
		was, is := before.Scope().Lookup(name), now.Scope().Lookup(name)
		if is == nil || internalTarget(was) == "" && internalTarget(is) == "" {
			continue
		}
		had, has := members(before, was.Type()), members(now, is.Type())
		for _, member := range slices.Sorted(maps.Keys(had)) {
			if !has[member] {
				found = append(found, fmt.Sprintf("%s: has lost %s", name, member))
			}
		}
		if types.IsInterface(was.Type()) && len(has) > len(had) {
			found = append(found, name+": has more methods to implement")
		}
	}
	return found
}

// internalTarget returns the full name of the internal type that an exported alias stands for, or "".
func internalTarget(o types.Object) string {
	if name, ok := o.(*types.TypeName); ok && name.Exported() && name.IsAlias() {
		if named, ok := types.Unalias(o.Type()).(*types.Named); ok && strings.Contains(named.String(), "/internal/") {
			return named.String()
		}
	}
	return ""
}

// byAliases replaces the names of internal types in a text by the package's aliases for them.
func byAliases(pkg *types.Package, text string) string {
	for _, name := range pkg.Scope().Names() {
		if target := internalTarget(pkg.Scope().Lookup(name)); target != "" {
			text = regexp.MustCompile(regexp.QuoteMeta(target)+`\b`).ReplaceAllString(text, name)
		}
	}
	return text
}

// members describes what a program can use of a type.
func members(pkg *types.Package, of types.Type) map[string]bool {
	describe := func(t types.Type) string {
		if s, ok := t.(*types.Signature); ok { // without the names of parameters
			var parts []string
			for _, v := range slices.Concat(slices.Collect(s.Params().Variables()), slices.Collect(s.Results().Variables())) {
				parts = append(parts, types.TypeString(v.Type(), types.RelativeTo(pkg)))
			}
			return byAliases(pkg, fmt.Sprint(parts[:s.Params().Len()], s.Variadic(), parts[s.Params().Len():]))
		}
		return byAliases(pkg, types.TypeString(t, types.RelativeTo(pkg)))
	}
	all := map[string]bool{fmt.Sprintf("its kind, %T", of.Underlying()): true}
	if types.Comparable(of) {
		all["comparability"] = true
	}
	switch u := of.Underlying().(type) {
	case *types.Basic:
		all["its underlying type, "+u.Name()] = true
	case *types.Struct:
		for field := range u.Fields() {
			if field.Exported() {
				all["field "+field.Name()+" "+describe(field.Type())] = true
			}
		}
	}
	for receiver, t := range map[string]types.Type{"method ": of, "pointer method ": types.NewPointer(of)} {
		for method := range types.NewMethodSet(t).Methods() {
			if method.Obj().Exported() {
				all[receiver+method.Obj().Name()+" "+describe(method.Type())] = true
			}
		}
	}
	return all
}

type importerOf struct{ pkg *types.Package }

func (i importerOf) Import(string) (*types.Package, error) { return i.pkg, nil }

func TestAPICheckDistinguishesBreaksFromMovedTypes(t *testing.T) {
	// compile returns a public package that imports an internal one of the given name.
	compile := func(name, internal, public string) (pkg *types.Package) {
		for _, p := range [][2]string{{"x/internal/" + name, internal}, {"x", fmt.Sprintf("import in %q; %s", "x/internal/"+name, public)}} {
			fset := token.NewFileSet()
			file, err := parser.ParseFile(fset, "x.go", "package "+path.Base(p[0])+"; "+p[1], 0)
			require.NoError(t, err)
			pkg, err = (&types.Config{Importer: importerOf{pkg}}).Check(p[0], fset, []*ast.File{file}, nil)
			require.NoError(t, err)
		}
		return pkg
	}
	const (
		internal = "type T struct{ N int }; func (T) M(n int) {}"
		public   = "type Option = in.T; func With(int) Option { return Option{} }"
	)
	before := compile("a", internal, public)
	for want, now := range map[string]*types.Package{
		"":                         compile("b", "type U struct{ N, More int }; func (U) M(renamed int) {}", strings.Replace(public, "in.T", "in.U", 1)+"; func More() {}"),
		"With: removed":            compile("b", internal, "type Option = in.T"),
		"With: changed":            compile("b", internal, strings.Replace(public, "(int)", "(int64)", 1)),
		"Option: has lost field N": compile("a", strings.Replace(internal, "N int", "N string", 1), public),
		"Option: has lost method":  compile("b", strings.Replace(internal, "(T)", "(*T)", 1), public),
	} {
		if found := breaks(before, now); want == "" {
			require.Empty(t, found)
		} else {
			require.Len(t, found, 1, want)
			require.Contains(t, found[0], want)
		}
	}
}
