//go:build unix

package main

import (
	"bufio"
	"fmt"
	"io"
	"strings"

	"github.com/mattn/go-runewidth"
)

// A table sizes its columns to fit their contents.
type table struct{ rows [][]string }

func newTable(head ...string) *table { return &table{[][]string{head}} }

func (t *table) row(cells ...string) { t.rows = append(t.rows, cells) }

// widestColumn is the width beyond which a cell shifts the rest of its own row, rather than that of all rows.
const widestColumn = 60

func (t *table) print(w io.Writer) {
	widths := make([]int, len(t.rows[0]))
	for _, row := range t.rows {
		for i, cell := range row {
			if n := runewidth.StringWidth(cell); n <= widestColumn {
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
