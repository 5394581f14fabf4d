//go:build unix

package main

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"
)

type countingWriter int

func (w *countingWriter) Write(b []byte) (int, error) {
	*w++
	return len(b), nil
}

func TestLongTableOutputIsBuffered(t *testing.T) {
	table := newTable("KEY", "HOLDER")
	for range 1000 {
		table.row("key", "holder")
	}
	var writes countingWriter
	table.print(&writes)
	require.Less(t, int(writes), 10)
}

func TestColumnsLineUpWhenTheLastIsEmpty(t *testing.T) {
	table := newTable("ID", "NOTE")
	table.row("3f0c9a51b2d7", "")
	var out bytes.Buffer
	table.print(&out)
	require.Equal(t, "ID            NOTE\n3f0c9a51b2d7\n", out.String())
}
