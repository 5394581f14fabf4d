//go:build unix

package output

import (
	"bufio"
	"fmt"
	"io"
	"strings"

	"github.com/mattn/go-runewidth"
)

// A Table sizes its columns to fit their contents.
type Table struct{ rows [][]string }

func NewTable(head ...string) *Table { return &Table{[][]string{head}} }

func (t *Table) Row(cells ...string) { t.rows = append(t.rows, cells) }

// WidestColumn is the width beyond which a cell shifts the rest of its own row, rather than that of all rows.
const WidestColumn = 60

func (t *Table) Print(w io.Writer) {
	widths := make([]int, len(t.rows[0]))
	for _, row := range t.rows {
		for i, cell := range row {
			if n := runewidth.StringWidth(cell); n <= WidestColumn {
				widths[i] = max(widths[i], n)
			}
		}
	}
	whole := bufio.NewWriter(w) // avoids one system call per row
	for _, row := range t.rows {
		var line strings.Builder
		for i, cell := range row {
			line.WriteString(runewidth.FillRight(cell, widths[i]) + "  ")
		}
		fmt.Fprintln(whole, strings.TrimRight(line.String(), " "))
	}
	_ = whole.Flush() // an error stays with the output
}
