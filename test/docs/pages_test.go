package docs

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const root = "../.."

// A file is a file of the repository, named by its path from the root.
type file struct{ name, text string }

// files returns the repository's files whose names match one of the patterns.
func files(t *testing.T, patterns ...string) (all []file) {
	t.Helper()
	repo := os.DirFS(root)
	require.NoError(t, fs.WalkDir(repo, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && (entry.Name() == ".git" || entry.Name() == "node_modules") {
			return fs.SkipDir
		}
		matches := func(pattern string) bool { ok, _ := path.Match(pattern, entry.Name()); return ok }
		if entry.IsDir() || !slices.ContainsFunc(patterns, matches) {
			return nil
		}
		text, err := fs.ReadFile(repo, name)
		all = append(all, file{name, string(text)})
		return err
	}))
	require.NotEmpty(t, all)
	return all
}

// manual returns the pages in the root and in docs/.
func manual(t *testing.T) []file {
	return slices.DeleteFunc(files(t, "*.md"), func(f file) bool {
		return path.Dir(f.name) != "." && !strings.HasPrefix(f.name, "docs/")
	})
}

func read(t *testing.T, name string) file {
	t.Helper()
	text, err := os.ReadFile(path.Join(root, name))
	require.NoError(t, err)
	return file{name, string(text)}
}

// find returns the first group of each match.
func find(pattern *regexp.Regexp, text string) (found []string) {
	for _, match := range pattern.FindAllStringSubmatch(text, -1) {
		found = append(found, match[1])
	}
	return found
}

var fenced = regexp.MustCompile("(?s)```.*?```")

// prose returns the page without its code blocks.
func (f file) prose() string { return fenced.ReplaceAllString(f.text, "") }

var (
	definedGuarantee = regexp.MustCompile(`(?m)^## (G\d+) `)
	citedGuarantee   = regexp.MustCompile(`\b(G[1-9]\d?)\b`)
)

func TestCitedGuaranteesAreDefined(t *testing.T) {
	defined := find(definedGuarantee, read(t, "docs/guarantees.md").text)
	for _, f := range files(t, "*.md", "*.go", "*.lua", "*.pml", "*.patch") {
		for _, guarantee := range find(citedGuarantee, f.text) {
			if !slices.Contains(defined, guarantee) {
				t.Errorf("%s cites %s, which docs/guarantees.md does not define", f.name, guarantee)
			}
		}
	}
}

func TestIntegrationTestsCiteEveryGuarantee(t *testing.T) {
	var tests strings.Builder
	for _, f := range files(t, "*_test.go") {
		if strings.HasPrefix(f.name, "test/integration/") {
			tests.WriteString(f.text)
		}
	}
	for _, guarantee := range find(definedGuarantee, read(t, "docs/guarantees.md").text) {
		if !regexp.MustCompile(guarantee + `\b`).MatchString(tests.String()) {
			t.Errorf("no integration test cites %s", guarantee)
		}
	}
}

func TestEveryScriptIsDescribed(t *testing.T) {
	text := read(t, "docs/protocol.md").text + read(t, "internal/README.md").text
	for _, script := range files(t, "*.lua") {
		if strings.HasPrefix(script.name, "internal/protocol/") && !strings.Contains(text, "`"+path.Base(script.name)+"`") {
			t.Errorf("neither docs/protocol.md nor internal/README.md describes %s", script.name)
		}
	}
}

// The README may repeat figures, but only those of the last benchmark. Each of its columns is a row of the manual.
func TestFiguresOfTheReadmeAreCurrent(t *testing.T) {
	twoFigures := regexp.MustCompile(`(?m)^\| [^|]+ \| ([\d,.]+†?|failed) \| ([\d,.]+†?|failed) \|$`)
	ranges := regexp.MustCompile(` \([\d,.]+–[\d,.]+\)`)
	rows := twoFigures.FindAllStringSubmatch(ranges.ReplaceAllString(read(t, "README.md").text, ""), -1)
	require.NotEmpty(t, rows)
	summary := read(t, "docs/performance.md").text
	for column := 1; column <= twoFigures.NumSubexp(); column++ {
		figures := "|"
		for _, row := range rows {
			figures += " " + row[column] + " |"
		}
		if !strings.Contains(summary, figures+"\n") {
			t.Errorf("README.md has the figures %s, and docs/performance.md does not", figures)
		}
	}
}

// A figure that make bench does not write is false after its next run.
func TestReadmeHasNoHandWrittenPerformanceFigure(t *testing.T) {
	sections := find(regexp.MustCompile(`(?s)\n## Performance\n(.*?)\n## `), read(t, "README.md").text)
	require.Len(t, sections, 1)
	generatedOrLink := regexp.MustCompile(`(?s)<!-- bench -->.*<!-- /bench -->|\]\([^)]*\)`)
	for line := range strings.Lines(generatedOrLink.ReplaceAllString(sections[0], "")) {
		if strings.ContainsAny(line, "0123456789") {
			t.Errorf("README.md has a figure outside the benchmark's marks: %s", line)
		}
	}
}
