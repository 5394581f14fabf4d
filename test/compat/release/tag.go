package main

import (
	"fmt"
	"os"
	"strings"
	"time"

	"golang.org/x/mod/semver"
)

// tag prepares a release: all public modules get the same version, at one commit, and require each other at it.
func (r *repository) tag(version string, apply bool) error {
	if !isVersion(version) {
		return fmt.Errorf("%q is no version such as v0.1.0 or v1.2.3-rc.1", version)
	}
	if err := r.requireCommittable(); err != nil {
		return err
	}
	var tags []string
	for _, f := range r.public() {
		if highest, err := r.highestTag(f); err != nil {
			return err
		} else if semver.Compare(version, highest) <= 0 {
			return fmt.Errorf("%s is not above the tag %s", version, f.tag(highest))
		}
		tags = append(tags, f.tag(version))
	}
	changelog, err := r.changelogFor(version)
	if err != nil && apply {
		return err
	} else if err != nil {
		fmt.Fprintln(r.out, "Still to do:", err)
	}
	push := "git push --atomic origin HEAD " + strings.Join(tags, " ")
	if !apply {
		fmt.Fprintf(r.out, "A dry run. With APPLY=1 this commits the changelog and the pins at %s, and tags:\n  %s\nThen publish with:\n  %s\n",
			version, strings.Join(tags, "\n  "), push)
		return nil
	}
	if changelog != "" {
		if err := r.commitChangelog(version, changelog); err != nil {
			return err
		}
	}
	// A module's zip has no files of other modules, so the commits that follow HEAD do not change its checksum.
	if _, err := r.movePins(func(folder) (string, string, error) { return version, "HEAD", nil }); err != nil {
		return err
	}
	for _, tag := range tags {
		if _, err := r.git("tag", "-a", "-m", tag, tag); err != nil {
			return err
		}
	}
	fmt.Fprintf(r.out, "Tagged. Publish with:\n  %s\n", push)
	return nil
}

// changelogFor returns the changelog with the version and today's date in place of the heading "Unreleased". It returns
// "" if the version has its section already.
func (r *repository) changelogFor(version string) (string, error) {
	text, err := os.ReadFile(r.file(library, "CHANGELOG.md"))
	if err != nil {
		return "", err
	}
	for line := range strings.Lines(string(text)) {
		words := strings.FieldsFunc(line, func(c rune) bool { return strings.ContainsRune(" ,[]\r\n", c) })
		if len(words) > 1 && words[0] == "##" && "v"+strings.TrimPrefix(words[1], "v") == version {
			return "", nil
		}
	}
	before, after, found := strings.Cut(string(text), "\n## Unreleased\n")
	if !found {
		return "", fmt.Errorf(`CHANGELOG.md has no section "## Unreleased" or "## %s"`, version)
	}
	return fmt.Sprintf("%s\n## %s, %s\n%s", before, version, time.Now().Format(time.DateOnly), after), nil
}

func (r *repository) commitChangelog(version, text string) error {
	if err := os.WriteFile(r.file(library, "CHANGELOG.md"), []byte(text), 0o644); err != nil {
		return err
	}
	_, err := r.git("commit", "-a", "-m", "changelog: release "+version)
	return err
}
