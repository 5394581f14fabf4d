package main

import (
	"regexp"
	"strings"
	"testing"
)

// The mutants that the chaos run has to find are on all kinds of sites.
func TestPlantedBugsCoverAllTopologies(t *testing.T) {
	mutants, err := load(patches, regexp.MustCompile(""))
	if err != nil {
		t.Fatal(err)
	}
	if mutants, err = underChaos(mutants); err != nil {
		t.Fatal(err)
	}
	on := make(map[string]int)
	for _, m := range mutants {
		site, _, several := strings.Cut(m.fault, ": ")
		if !several {
			site = "single"
		}
		on[site]++
	}
	for _, site := range []string{"single", "^one address", "^Sentinel", "^Cluster", "^quorum"} {
		if on[site] == 0 {
			t.Errorf("none on the site %q: %v", site, on)
		}
	}
}

// Only a guarantee that was broken counts, not that the run failed.
func TestOnlyAViolationCountsAsDetection(t *testing.T) {
	const table = "| fault | injected | G1 | violations |\n| latency | 3 | 7 | 1 |\n"
	for output, want := range map[string]string{
		"latency   70 calls,    3 faults, 2 violations\n  w0.1 had not finished\n  G2 newcomers: key \"a\": passed\nG2 newcomers\n" + table: `  G2 newcomers: key "a": passed`,
		"latency   70 calls,    3 faults, 1 violations\n  w0.1 had not finished\n" + table:                                                  "",
		"chaos: no fault is called like \"G1\"\n": "",
	} {
		if got := violated.FindString(output); got != want {
			t.Errorf("%q: %q", output, got)
		}
	}
}
