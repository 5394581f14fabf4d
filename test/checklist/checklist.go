// Package checklist reads the configuration lines of the manual's checklist for production, so that tests can set up
// their servers by those very lines.
package checklist

import (
	"fmt"
	"os"
	"strings"
)

// Settings are the values of settings by their names.
type Settings map[string]string

// A Checklist has the settings that the manual asks for.
type Checklist struct {
	// The lines of redis.conf in each topology. Standalone is one server, or a node of a quorum.
	Standalone, Sentinel, Cluster Settings

	// The lines of sentinel.conf without the master's name, as SENTINEL SET takes them.
	SentinelConf Settings
}

// Read reads the checklist from docs/redis.md, which is at path. A line that it does not understand is an error.
func Read(path string) (Checklist, error) {
	page, err := os.ReadFile(path)
	if err != nil {
		return Checklist{}, err
	}
	c, err := parse(string(page))
	if err != nil {
		return Checklist{}, fmt.Errorf("the checklist in %s: %w", path, err)
	}
	return c, nil
}

func parse(page string) (Checklist, error) {
	_, section, _ := strings.Cut(page, "\n## Checklist for production\n")
	section, _, _ = strings.Cut(section, "\n## ")
	c := Checklist{Settings{}, Settings{}, Settings{}, Settings{}}

	headings := map[string][]Settings{
		"# Sentinel and Cluster only:": {c.Sentinel, c.Cluster},
		"# Sentinel only:":             {c.Sentinel},
		"# Cluster only:":              {c.Cluster},
	}
	topologies := []Settings{c.Standalone, c.Sentinel, c.Cluster}
	for _, line := range blockAfter(section, "`redis.conf`") {
		if only, ok := headings[line]; ok {
			topologies = only
			continue
		}
		words := strings.Fields(line)
		if len(words) != 2 || strings.HasPrefix(line, "#") {
			return Checklist{}, fmt.Errorf("redis.conf: %q is neither a setting nor a known heading", line)
		}
		for _, settings := range topologies {
			settings[words[0]] = words[1]
		}
	}

	for _, line := range blockAfter(section, "`sentinel.conf`") {
		words := strings.Fields(line)
		if len(words) != 4 || words[0] != "sentinel" {
			return Checklist{}, fmt.Errorf("sentinel.conf: %q is no setting for a master", line)
		}
		c.SentinelConf[words[1]] = words[3]
	}
	return c, nil
}

// blockAfter returns the lines of the first code block after a mention. Without such a block, that is one empty line.
func blockAfter(text, mention string) []string {
	_, text, _ = strings.Cut(text, mention)
	_, text, _ = strings.Cut(text, "\n```\n")
	text, _, _ = strings.Cut(text, "\n```\n")
	return strings.Split(text, "\n")
}
