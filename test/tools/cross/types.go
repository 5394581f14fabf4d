package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"strings"
)

// A listing is what go list says about a package.
type listing struct {
	ImportPath string // of a variant for tests: "path [path.test]"
	Dir        string
	GoFiles    []string
	Imports    []string
	ImportMap  map[string]string
	DepOnly    bool

	imported map[string]*types.Package // by ImportPath
}

// Import implements [types.Importer].
func (l *listing) Import(path string) (*types.Package, error) {
	if pkg := l.imported[cmp.Or(l.ImportMap[path], path)]; pkg != nil {
		return pkg, nil
	}
	return nil, errors.New("go list has not named it")
}

// key is the same for two listings if checking them gives the same result.
func (l *listing) key(goarch string) string {
	key := fmt.Append(nil, goarch, l.Dir, l.GoFiles, l.DepOnly)
	for _, path := range l.Imports {
		key = fmt.Appendf(key, " %p", l.imported[path])
	}
	return string(key)
}

// A checker checks types. It keeps its results, because the modules share most of their dependencies.
type checker struct {
	files   *token.FileSet
	checked map[string]*types.Package // by key
}

func newChecker() *checker {
	return &checker{files: token.NewFileSet(), checked: make(map[string]*types.Package)}
}

// check returns the first error in each package of the target.
func (c *checker) check(t target) error {
	out, err := t.run("list", "-deps", "-test", "-json=ImportPath,Dir,GoFiles,Imports,ImportMap,DepOnly")
	if err != nil {
		return err
	}
	var failures []error
	imported := map[string]*types.Package{"unsafe": types.Unsafe}
	for list := json.NewDecoder(bytes.NewReader(out)); list.More(); { // dependencies come first
		l := &listing{imported: imported}
		if err := list.Decode(l); err != nil {
			return err
		}
		if l.ImportPath == "unsafe" || strings.HasSuffix(l.ImportPath, ".test") { // the generated main package
			continue
		}
		imported[l.ImportPath], err = c.checkPackage(l, t.goarch)
		failures = append(failures, err)
	}
	return errors.Join(failures...)
}

// checkPackage checks a package. Of a dependency, it checks only the declarations.
func (c *checker) checkPackage(l *listing, goarch string) (*types.Package, error) {
	key := l.key(goarch)
	if pkg := c.checked[key]; pkg != nil {
		return pkg, nil
	}
	var files []*ast.File
	for _, name := range l.GoFiles {
		file, err := parser.ParseFile(c.files, filepath.Join(l.Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		files = append(files, file)
	}
	config := types.Config{
		Importer:         l,
		Sizes:            types.SizesFor("gc", goarch),
		IgnoreFuncBodies: l.DepOnly,
		Error:            func(error) {}, // go on, so that others can import the package
	}
	path, _, _ := strings.Cut(l.ImportPath, " ")
	pkg, err := config.Check(path, c.files, files, nil)
	if err == nil {
		c.checked[key] = pkg
	}
	return pkg, err
}
