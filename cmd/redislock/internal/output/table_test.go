//go:build unix

package output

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
	table := NewTable("KEY", "HOLDER")
	for range 1000 {
		table.Row("key", "holder")
	}
	var writes countingWriter
	table.Print(&writes)
	require.Less(t, int(writes), 10)
}

func TestColumnsLineUpWhenTheLastIsEmpty(t *testing.T) {
	table := NewTable("ID", "NOTE")
	table.Row("3f0c9a51b2d7", "")
	var out bytes.Buffer
	table.Print(&out)
	require.Equal(t, "ID            NOTE\n3f0c9a51b2d7\n", out.String())
}
