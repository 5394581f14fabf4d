package docs

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestNamedMakeTargetsExist(t *testing.T) {
	var targets []string
	for _, makefile := range files(t, "Makefile", "*.mk") {
		for _, rule := range find(regexp.MustCompile(`(?m)^([a-z][a-z -]*):`), makefile.text) {
			targets = append(targets, strings.Fields(rule)...)
		}
	}
	named := regexp.MustCompile("`make (?:-C \\S+ )?([a-z][a-z-]*)")
	for _, page := range files(t, "*.md") {
		for _, target := range find(named, page.text) {
			if !slices.Contains(targets, target) {
				t.Errorf("%s names make %s, which no Makefile has", page.name, target)
			}
		}
	}
}

func TestWorkflowRunsEveryStepOfCI(t *testing.T) {
	steps := func(name, pattern string) []string {
		lists := find(regexp.MustCompile(pattern), read(t, name).text)
		require.Len(t, lists, 1, name)
		return strings.Fields(strings.ReplaceAll(lists[0], ",", " "))
	}
	require.ElementsMatch(t, steps(".ci/run", `(?m)^steps=\((.*?)\)`), steps(".github/workflows/test.yml", `step: \[(.*)\]`))
}

// variable returns the words that test/Makefile assigns to a variable with "=".
func variable(t *testing.T, name string) []string {
	text := strings.ReplaceAll(read(t, "test/Makefile").text, "\\\n", " ")
	return strings.Fields(strings.Join(find(regexp.MustCompile(`(?m)^`+name+` = (.*)`), text), " "))
}

func TestWeeklyWorkflowRunsTheLongChecks(t *testing.T) {
	jobs := find(regexp.MustCompile(`(?s)targets:(.*?)runs-on`), read(t, ".github/workflows/long.yml").text)
	require.Len(t, jobs, 1)
	require.NotEmpty(t, variable(t, "LONG"))
	require.Subset(t, append(strings.Fields(jobs[0]), "mutants"), variable(t, "LONG"))
}

func TestTableExplainsEveryListedTarget(t *testing.T) {
	listed := find(regexp.MustCompile(`(?m)^([a-z-]+):.* ## `), read(t, "Makefile").text+read(t, "test/Makefile").text)
	require.NotEmpty(t, listed)
	rows := find(regexp.MustCompile(`(?m)^\| (.*?) \|`), read(t, "test/README.md").text)
	require.ElementsMatch(t, listed, find(regexp.MustCompile("`make ([a-z-]+)`"), strings.Join(rows, " ")))
}

// An option's default is set with "?=". A variable of the same name for another purpose would switch the option on for good.
func TestOptionsOfMakeHaveNoOtherUse(t *testing.T) {
	help := strings.Join(find(regexp.MustCompile(` ## (.*)`), read(t, "test/Makefile").text), " ")
	options := find(regexp.MustCompile(`\b([A-Z]+)=`), help)
	require.NotEmpty(t, options)
	for _, option := range options {
		require.Empty(t, variable(t, option), option)
	}
}

// go test succeeds if -run matches nothing.
func TestTestsThatScriptsSelectExist(t *testing.T) {
	var tests []string
	declared := regexp.MustCompile(`\nfunc (Test\w+)`)
	for _, f := range files(t, "*_test.go") {
		tests = append(tests, find(declared, f.text)...)
	}
	selected := regexp.MustCompile(`\b(Test[A-Z]\w*(?:\.\+)?)`)
	for _, f := range files(t, "Makefile", "*.sh", "*.yml") {
		for _, pattern := range find(selected, f.text) {
			if !slices.ContainsFunc(tests, regexp.MustCompile("^"+pattern+"$").MatchString) {
				t.Errorf("%s selects %s, which matches no test", f.name, pattern)
			}
		}
	}
}
