package main

import (
	"bytes"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/mod/module"
)

// The checkout's replace directives would hide that a module needs more of the library than its pin has.
func TestModulesBuildAgainstTheirPins(t *testing.T) {
	r := checkout(t)
	temp := t.TempDir()
	for _, f := range r.public() {
		if f == library {
			continue
		}
		pins, err := r.writeReplaced(f, temp, func(pinned folder, version string) (string, error) {
			commit, err := r.commitOf(pinned, version)
			if err != nil {
				return "", err
			}
			return filepath.Join(released(t, commit), string(pinned)), nil
		})
		require.NoError(t, err, f)
		require.Contains(t, pins, library, f)
		// With -race, as the dependencies are compiled that way for the tests.
		_, err = output(r.file(f, ""), []string{"GOWORK=off"}, "go", "list", "-race", "-export", "-modfile", filepath.Join(temp, "go.mod"), "./...")
		require.NoError(t, err, "%s does not build against its pins: commit, and run make pin", f)
	}
}

// A user may upgrade the library alone, and its internal packages may change. The command is always built at its pins.
func TestModulesUseOnlyThePublicAPIOfTheLibrary(t *testing.T) {
	r := checkout(t)
	for _, f := range r.public() {
		if f == library || f == command {
			continue
		}
		dir := r.file(f, "")
		args := append([]string{"list", "-deps", "-f", `{{if and .Module .Module.Main}}{{join .Imports "\n"}}{{end}}`}, publicPackages(t, dir)...)
		imports := strings.Fields(must(t, dir, nil, "go", args...))
		require.Contains(t, imports, rootPath, f)
		for _, name := range imports {
			require.False(t, strings.HasPrefix(name, rootPath+"/internal"), "%s imports %s", f, name)
		}
	}
}

// miniature returns a repository with the project's layout, and next to no code.
func miniature(t *testing.T) *repository {
	onlyIfLong(t)
	dir := t.TempDir()
	t.Setenv("GIT_CONFIG_GLOBAL", filepath.Join(dir, "none"))
	files := map[string]string{
		"LICENSE":      "free\n",
		"CHANGELOG.md": "## v0.2.0\n\n## v0.1.0, the first\n",
		"go.mod":       "module ROOT\n\ngo 1.27.0\n",
		"lock.go":      "package redislock\n\nconst Name = \"first\"\n",
		"ui/go.mod":    "module ROOT/ui\n\ngo 1.27.0\n\nrequire ROOT v0.0.0\n\nreplace ROOT => ..\n",
		"ui/ui.go":     "package ui\n\nimport \"ROOT\"\n\nconst Name = redislock.Name\n",
		"test/go.mod":  "module ROOT/test\n\ngo 1.27.0\n\nrequire ROOT v0.0.0\n\nreplace ROOT => ..\n",

		"cmd/redislock/go.mod":  "module ROOT/cmd/redislock\n\ngo 1.27.0\n\nrequire (\n\tROOT v0.0.0\n\tROOT/ui v0.0.0\n)\n",
		"cmd/redislock/go.sum":  "",
		"cmd/redislock/main.go": "package main\n\nimport (\n\t\"fmt\"\n\n\t_ \"ROOT\"\n\t\"ROOT/ui\"\n)\n\nfunc main() { fmt.Print(ui.Name) }\n",
	}
	for name, text := range files {
		write(t, filepath.Join(dir, name), strings.ReplaceAll(text, "ROOT", rootPath))
	}
	for _, line := range []string{"init -b main", "config user.name Test", "config user.email test@example.com", "add .", "commit -m first"} {
		must(t, dir, nil, "git", strings.Fields(line)...)
	}
	r, err := open(dir, new(bytes.Buffer))
	require.NoError(t, err)
	return r
}

func (r *repository) rename(t *testing.T, name string) {
	write(t, r.file(library, "lock.go"), "package redislock\n\nconst Name = \""+name+"\"\n")
	must(t, r.dir, nil, "git", "commit", "-am", name)
}

func (r *repository) head(t *testing.T) string {
	return must(t, r.dir, nil, "git", "rev-parse", "HEAD")
}

// runCommand runs the miniature's command without a workspace. So the go command fetches the pins from git, and verifies
// their versions and checksums.
func (r *repository) runCommand(t *testing.T) string {
	env := append(newUser(t, "off"), byGit(t, r)...)
	must(t, r.file(command, ""), env, "go", "mod", "tidy", "-diff")
	return must(t, r.file(command, ""), env, "go", "run", ".")
}

func TestPinsFollowTheLibrary(t *testing.T) {
	r := miniature(t)
	require.NoError(t, r.pin())
	require.Equal(t, "first", r.runCommand(t))
	head := r.head(t)
	require.NoError(t, r.pin())
	require.Equal(t, head, r.head(t), "current pins were moved")

	r.rename(t, "second")
	require.Equal(t, "first", r.runCommand(t))
	require.NoError(t, r.pin())
	require.Equal(t, "second", r.runCommand(t))

	write(t, r.file(library, "LICENSE"), "changed\n")
	require.ErrorContains(t, r.pin(), "commit these changes first:\nM LICENSE")
}

func TestPinThatWasRebasedAwayIsNoticed(t *testing.T) {
	r := miniature(t)
	version, _, err := r.latest(library)
	require.NoError(t, err)
	_, err = r.commitOf(library, version)
	require.NoError(t, err)
	must(t, r.dir, nil, "git", "commit", "--amend", "-m", "rewritten")
	_, err = r.commitOf(library, version)
	require.ErrorContains(t, err, "is not in the history of this branch")
}

func TestReleaseNamesTheUnreleasedSection(t *testing.T) {
	r := miniature(t)
	write(t, r.file(library, "CHANGELOG.md"), "# Changelog\n\n## Unreleased\n\nLocks.\n")
	r.rename(t, "second")
	head := r.head(t)
	require.NoError(t, r.tag("v0.1.0", false))
	require.NotContains(t, r.out.(*bytes.Buffer).String(), "Still to do")
	require.Equal(t, head, r.head(t))

	require.NoError(t, r.tag("v0.1.0", true))
	require.Regexp(t, `^# Changelog\n\n## v0.1.0, \d{4}-\d\d-\d\d\n\nLocks.$`, must(t, r.dir, nil, "git", "show", "v0.1.0:CHANGELOG.md"))
	require.Equal(t, "second", r.runCommand(t), "the command's checksums cover the new changelog")
}

func TestReleaseTagsAllPublicModules(t *testing.T) {
	r := miniature(t)
	head := r.head(t)
	for version, want := range map[string]string{
		"0.1.0": "is no version", "v0.1": "is no version", "v2.0.0": "is no version", "v0.3.0": "CHANGELOG.md has no section",
	} {
		require.ErrorContains(t, r.tag(version, true), want)
	}
	require.NoError(t, r.tag("v0.3.0", false))
	require.Contains(t, r.out.(*bytes.Buffer).String(), "Still to do: CHANGELOG.md has no section")
	require.NoError(t, r.tag("v0.1.0", false))
	require.Contains(t, r.out.(*bytes.Buffer).String(), "origin HEAD cmd/redislock/v0.1.0 v0.1.0 ui/v0.1.0\n")
	require.Equal(t, head, r.head(t))
	require.Empty(t, must(t, r.dir, nil, "git", "tag")+must(t, r.dir, nil, "git", "status", "--porcelain"))

	require.NoError(t, r.tag("v0.1.0", true))
	require.Equal(t, "cmd/redislock/v0.1.0\nui/v0.1.0\nv0.1.0", must(t, r.dir, nil, "git", "tag", "--points-at", "HEAD"))
	require.Equal(t, "first", r.runCommand(t))
	require.ErrorContains(t, r.tag("v0.1.0", true), "is not above the tag")
	head = r.head(t)
	require.NoError(t, r.pin())
	require.Equal(t, head, r.head(t), "pins at a release were moved")

	r.rename(t, "second")
	require.NoError(t, r.pin())
	require.Equal(t, "second", r.runCommand(t))
	mod, err := r.goMod(page)
	require.NoError(t, err)
	base, err := module.PseudoVersionBase(mod.Require[0].Mod.Version)
	require.NoError(t, err)
	require.Equal(t, "v0.1.0", base, "the pin has to be above the release")
}
