package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSchemaBehavesAsThePatchesDo(t *testing.T) {
	const program = `package main

const one = 1

func number(n int) (m int) {
	return n + one
}

func main() {
	print(number(1))
}
`
	root := t.TempDir()
	for name, text := range map[string]string{"go.mod": "module schema\n", "main.go": program, scriptLoader: "package protocol\n"} {
		path := filepath.Join(root, name)
		require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o755))
		require.NoError(t, os.WriteFile(path, []byte(text), 0o644))
	}
	cases := []struct{ name, old, new, prints string }{ // one that prints nothing has to stay out
		{"a result", "\treturn n + one\n", "return n - one\n", "0"},
		{"the same function", "\treturn n + one\n", "return 7\n", "7"},
		{"no result", "\tprint(number(1))\n", "print(number(2))\n", "3"},
		{"a constant", "const one = 1\n", "const one = 2\n", ""},
		{"a label", "\treturn n + one\n", "goto end\nend: return 5\n", ""},
		{"a result that is declared again", "\treturn n + one\n", "m, k := 1, 2\nreturn k\n", ""},
	}
	var mutants []*mutant
	for _, c := range cases {
		mutants = append(mutants, &mutant{name: c.name, hunks: []hunk{{"main.go", c.old, c.new}}})
	}
	require.NoError(t, writeSchema(root, mutants))
	output, err := exec.Command("go", "-C", root, "build", "-race", ".").CombinedOutput()
	require.NoError(t, err, "%s", output)
	with := func(name string) string {
		cmd := exec.Command(filepath.Join(root, "schema"))
		cmd.Env = []string{activeVariable + "=" + name, "GORACE=atexit_sleep_ms=0"}
		output, err := cmd.CombinedOutput()
		require.NoError(t, err)
		return string(output)
	}
	require.Equal(t, "2", with(""))
	for i, c := range cases {
		require.Equal(t, c.prints != "", mutants[i].inSchema, c.name)
		if mutants[i].inSchema {
			require.Equal(t, c.prints, with(c.name), c.name)
		}
	}
}
