package platform

import (
	"flag"
	"fmt"
	"strconv"
)

// On32BitsRunOnly is for the TestMain of a package that takes locks on miniredis. On a 32-bit system, it leaves out the
// tests and examples that do not match the pattern, and says why. They cannot skip themselves: an example has no way to,
// and a test that skips inside a synctest bubble counts as passed. The flag -run overrides the pattern.
func On32BitsRunOnly(pattern string) {
	if strconv.IntSize == 64 {
		return
	}
	fmt.Printf("skipping all but %s: on this system, miniredis cuts fencing tokens to 32 bits\n", pattern)
	if err := flag.Set("test.run", pattern); err != nil {
		panic(err)
	}
}
