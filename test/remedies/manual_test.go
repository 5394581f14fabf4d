package remedies

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// advice says where the manual gives a remedy.
type advice struct {
	page string
	line string // how its line in a table begins, if it is in one of those that the rows must cover
	text string
}

func checklistFor(topology string) advice { return advice{page: "redis.md", line: topology} }
func limit(cause, helps string) advice    { return advice{"limits.md", cause, helps} }
func setting(database, is string) advice  { return advice{"fencing.md", database, "`" + is + "`"} }
func says(page, text string) advice       { return advice{page: page, text: text} }

var link = regexp.MustCompile(`\[([^]]*)\]\([^)]*\)`)

// read returns a page without the targets of its links.
func read(t *testing.T, page string) string {
	text, err := os.ReadFile(filepath.Join("../../docs", page))
	require.NoError(t, err)
	return link.ReplaceAllString(string(text), "$1")
}

// lines returns the cells of the first table below a heading.
func lines(t *testing.T, page, heading string) (cells [][]string) {
	_, section, _ := strings.Cut(read(t, page), "## "+heading+"\n")
	_, body, _ := strings.Cut(section, "---|\n")
	body, _, _ = strings.Cut(body, "\n\n")
	for line := range strings.Lines(body) {
		cells = append(cells, strings.Split(strings.Trim(line, "| \n"), " | "))
	}
	require.NotEmpty(t, cells, "%s has no table below %q", page, heading)
	return cells
}

// listed returns the lines of the checklist, the databases' settings, and the entries of the column "what helps", which semicolons separate.
func listed(t *testing.T) (all []advice) {
	for _, cells := range lines(t, "redis.md", "Checklist for production") {
		all = append(all, checklistFor(cells[0]))
	}
	for _, cells := range lines(t, "fencing.md", "Settings for the database") {
		if !strings.HasSuffix(cells[1], "(untested)") {
			all = append(all, setting(cells[0], strings.Trim(cells[1], "`")))
		}
	}
	for _, cells := range lines(t, "limits.md", "When exclusion can fail") {
		for helps := range strings.SplitSeq(cells[len(cells)-1], "; ") {
			if helps != "none" && !strings.HasSuffix(helps, "(untested)") {
				all = append(all, limit(cells[0], helps))
			}
		}
	}
	return all
}

func (a advice) is(listed advice) bool {
	return a.page == listed.page && a.line != "" && strings.HasPrefix(listed.line, a.line) && a.text == listed.text
}

func TestListedAdviceHasARow(t *testing.T) {
	for _, a := range listed(t) {
		if !slices.ContainsFunc(table(), func(r row) bool { return r.is(a) }) {
			t.Errorf("%s, %q: %q needs a row, or the mark (untested)", a.page, a.line, a.text)
		}
	}
}

func TestEachRowTestsAdviceOfTheManual(t *testing.T) {
	all := listed(t)
	for _, r := range table() {
		found := slices.ContainsFunc(all, r.is)
		if r.line == "" {
			found = strings.Contains(strings.Join(strings.Fields(read(t, r.page)), " "), r.text)
		}
		if !found {
			t.Errorf("row %q: %s does not give this advice: %s %s", r.name, r.page, r.line, r.text)
		}
	}
}
