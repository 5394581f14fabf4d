package main

import (
	"os"
	"strconv"
	"strings"
)

// A cpuTime is what all cores have spent since the machine started, in the kernel's ticks.
// Steal is the part in which a virtual machine had work to do, and its host ran something else.
type cpuTime struct{ total, steal uint64 }

// readCPUTime returns zero where there is no /proc/stat.
func readCPUTime() cpuTime {
	text, _ := os.ReadFile("/proc/stat")
	return parseCPUTime(string(text))
}

// parseCPUTime reads the first line of /proc/stat, or returns zero. Steal is the eighth
// number, see proc_stat(5). Those after it are counted in the first two already.
func parseCPUTime(stat string) cpuTime {
	line, _, _ := strings.Cut(stat, "\n")
	fields := strings.Fields(line)
	if len(fields) < 9 || fields[0] != "cpu" {
		return cpuTime{}
	}
	var t cpuTime
	for _, field := range fields[1:9] {
		ticks, err := strconv.ParseUint(field, 10, 64)
		if err != nil {
			return cpuTime{}
		}
		t.total += ticks
		t.steal = ticks
	}
	return t
}

// stealSince returns the share of steal since an earlier reading, from 0 to 1, or nil if it is not known.
func (t cpuTime) stealSince(earlier cpuTime) *float64 {
	if earlier.total == 0 || t.total <= earlier.total || t.steal < earlier.steal {
		return nil
	}
	share := float64(t.steal-earlier.steal) / float64(t.total-earlier.total)
	return &share
}
