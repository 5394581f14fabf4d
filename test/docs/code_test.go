package docs

import (
	"errors"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/testsupport/redistest"
)

const library = "github.com/redislock/redislock"

// A compiler type-checks the Go blocks of pages, with the imports and names of testdata/given.go in scope.
type compiler struct {
	given    string
	fset     *token.FileSet
	importer types.Importer
}

func newCompiler(t *testing.T) *compiler {
	t.Helper()
	c := &compiler{given: read(t, "test/docs/testdata/given.go").text, fset: token.NewFileSet()}
	args := append([]string{"list", "-export", "-deps", "-f", "{{.ImportPath}}={{.Export}}"}, redistest.BuildFlags()...)
	list := exec.Command("go", append(args, find(regexp.MustCompile(`(?m)^\t(?:\w+ )?"(.+)"$`), c.given)...)...)
	list.Stderr = os.Stderr
	out, err := list.Output()
	require.NoError(t, err)
	exports := make(map[string]string)
	for line := range strings.Lines(string(out)) {
		name, export, _ := strings.Cut(strings.TrimSpace(line), "=")
		exports[name] = export
	}
	c.importer = importer.ForCompiler(c.fset, "gc", func(name string) (io.ReadCloser, error) { return os.Open(exports[name]) })
	return c
}

var importLine = regexp.MustCompile(`(?m)^import .*"$`)

// check type-checks a program, declarations, or statements. Only a program has to use all that it declares.
func (c *compiler) check(block string) error {
	isProgram := strings.HasPrefix(block, "package ")
	snippet := importLine.ReplaceAllString(block, "")
	forms := []string{c.given + snippet, c.given + "func _() error {{\n" + snippet + "}\nreturn nil }"}
	if isProgram {
		forms = []string{block}
	}
	var parsed *ast.File
	var err error
	for _, source := range forms {
		if parsed, err = parser.ParseFile(c.fset, "", source, 0); err == nil {
			break
		}
	}
	if err != nil {
		return err
	}
	var all []error
	config := types.Config{Importer: c.importer, Error: func(err error) {
		e := err.(types.Error)
		if unused := e.Soft && strings.Contains(e.Msg, "not used"); isProgram || !unused {
			all = append(all, errors.New(e.Msg))
		}
	}}
	_, _ = config.Check("page", c.fset, []*ast.File{parsed}, nil) // its errors are in all
	return errors.Join(all...)
}

// A block either is quoted from a Go file, which its own module compiles, or is compiled here.
func TestCodeCompiles(t *testing.T) {
	c, sources := newCompiler(t), files(t, "*.go")
	require.ErrorContains(t, c.check(`manager.Lock(ctx, "key")`+"\n"), "not enough arguments", "the check can fail")
	blocks := regexp.MustCompile("(?s)```go\n(.*?)```")
	for _, page := range manual(t) {
		for _, block := range find(blocks, page.text) {
			if slices.ContainsFunc(sources, func(f file) bool { return strings.Contains(f.text, block) }) {
				continue
			}
			if err := c.check(block); err != nil {
				t.Errorf("%s: %v\n%s", page.name, err, block)
			}
		}
	}
}

// publicNames returns the library's functions and errors, and the methods of the types that users call.
func publicNames(t *testing.T) (names []string) {
	pkg, err := newCompiler(t).importer.Import(library)
	require.NoError(t, err)
	for _, name := range pkg.Scope().Names() {
		switch object := pkg.Scope().Lookup(name); object.(type) {
		case *types.Func, *types.Var:
			names = append(names, name)
		}
	}
	for _, receiver := range []string{"LockManager", "Lock", "Semaphore", "Elector"} {
		for method := range pkg.Scope().Lookup(receiver).Type().(*types.Named).Methods() {
			names = append(names, method.Name())
		}
	}
	return slices.DeleteFunc(names, func(name string) bool {
		return !token.IsExported(name) || name == "Format" || name == "LogValue" // fmt and slog call these
	})
}

func TestListOfCallsIsComplete(t *testing.T) {
	names := publicNames(t)
	require.Subset(t, names, []string{"WithPrefix", "ErrLost", "Unlock"})
	page := read(t, "docs/calls.md").text
	for _, name := range names {
		if !regexp.MustCompile(fmt.Sprintf("`(\\w+\\.)?%s[`(]", name)).MatchString(page) {
			t.Errorf("docs/calls.md does not list %s", name)
		}
	}
}

// The page on migrating is left out, as it names the options and errors of other libraries.
func TestNamedOptionsErrorsAndTestsExist(t *testing.T) {
	const name = `((?:With|Without|Err|Test)[A-Z]\w*)`
	word := regexp.MustCompile(`\b` + name)
	known := map[string]bool{"WithDBStatement": true, "WithHidePubSubChannelNames": true} // of redisotel
	for _, f := range files(t, "*.go") {
		for _, name := range find(word, f.text) {
			known[name] = true
		}
	}
	named := regexp.MustCompile("`(?:redislock\\.)?" + name)
	for _, page := range manual(t) {
		for _, name := range find(named, page.prose()) {
			if !known[name] && page.name != "docs/migrating.md" {
				t.Errorf("%s names %s, which no Go file has", page.name, name)
			}
		}
	}
}
