//go:build unix

package main

import (
	"fmt"
	"strconv"

	"github.com/spf13/pflag"
)

// An integer is the value of a flag. Unlike those of pflag, it does not read 010 as octal, and may come from an env file.
type integer[N int | int64] struct{ n *N }

func integerVar[N int | int64](flags *pflag.FlagSet, n *N, name, short string, value N, help string) {
	*n = value
	flags.VarP(integer[N]{n}, name, short, help)
}

func (i integer[N]) Type() string { return fmt.Sprintf("%T", *i.n) }

func (i integer[N]) String() string { return fmt.Sprint(*i.n) }

func (i integer[N]) Set(text string) error {
	n, err := strconv.ParseInt(unwrap(text), 10, 64)
	if err != nil {
		n, err = strconv.ParseInt(unwrap(text), 0, 64) // 0x10 and 1_000
	}
	if *i.n = N(n); int64(*i.n) != n {
		return strconv.ErrRange
	}
	return err
}
