//go:build unix

package value

import (
	"fmt"
	"strconv"

	"github.com/spf13/pflag"
)

// An Integer is the value of a flag. Unlike those of pflag, it does not read 010 as octal, and may come from an env file.
type Integer[N int | int64] struct{ To *N }

func IntegerVar[N int | int64](flags *pflag.FlagSet, n *N, name, short string, value N, help string) {
	*n = value
	flags.VarP(Integer[N]{n}, name, short, help)
}

func (i Integer[N]) Type() string { return fmt.Sprintf("%T", *i.To) }

func (i Integer[N]) String() string { return fmt.Sprint(*i.To) }

func (i Integer[N]) Set(text string) error {
	n, err := strconv.ParseInt(Unwrap(text), 10, 64)
	if err != nil {
		n, err = strconv.ParseInt(Unwrap(text), 0, 64) // 0x10 and 1_000
	}
	if *i.To = N(n); int64(*i.To) != n {
		return strconv.ErrRange
	}
	return err
}
