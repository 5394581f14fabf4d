package supervise

import (
	"bytes"
	"os"
	"slices"
	"strconv"
	"strings"
)

// A proc is what /proc/ID/stat says about a process: see proc(5).
type proc struct {
	id, parent, group, session int

	name    string
	started uint64 // in clock ticks since the boot
	zombie  bool
}

// hasProc reports false if /proc is missing or belongs to another PID namespace, whose numbers mean other processes here.
func hasProc() bool {
	self, _ := os.Readlink("/proc/self")
	return self == strconv.Itoa(os.Getpid())
}

// procIDs lists the processes of the system, or none without a usable /proc.
func procIDs() []int {
	if !hasProc() {
		return nil
	}
	return idsIn("/proc")
}

// procIDsBelow lists the descendants of a subreaper, at a cost that other processes do not add to. It can miss one
// while others exit, and lists none on a kernel without CONFIG_PROC_CHILDREN.
func procIDsBelow(reaper int) (ids []int) {
	if !hasProc() {
		return nil
	}
	seen := make(map[int]bool)
	var visit func(parent int)
	visit = func(parent int) {
		for _, id := range childIDs(parent) {
			if !seen[id] {
				seen[id] = true
				ids = append(ids, id)
				visit(id)
			}
		}
	}
	visit(reaper)
	visit(reaper) // a process that exited just before its visit has left its children to the reaper
	return ids
}

// childIDs lists the children of all threads of a process.
func childIDs(parent int) (ids []int) {
	threads := "/proc/" + strconv.Itoa(parent) + "/task/"
	for _, thread := range idsIn(threads) {
		text, _ := os.ReadFile(threads + strconv.Itoa(thread) + "/children")
		ids = append(ids, parseIDs(strings.Fields(string(text)))...)
	}
	return ids
}

// idsIn lists the entries of a directory that are numbers.
func idsIn(path string) []int {
	dir, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer dir.Close()
	names, _ := dir.Readdirnames(0)
	return parseIDs(names)
}

func parseIDs(names []string) []int {
	ids := make([]int, 0, len(names))
	for _, name := range names {
		if id, err := strconv.Atoi(name); err == nil {
			ids = append(ids, id)
		}
	}
	return ids
}

// readProc reports false for a process that is gone.
func readProc(id int) (proc, bool) {
	text, _ := os.ReadFile("/proc/" + strconv.Itoa(id) + "/stat")
	nameEnd := bytes.LastIndexByte(text, ')') // the name may have any bytes
	fields := strings.Fields(string(text[nameEnd+1:]))
	if len(fields) < 20 {
		return proc{}, false
	}
	p := proc{id: id, zombie: fields[0] == "Z" && fields[17] == "1"} // with more threads, only the first has exited
	p.parent, _ = strconv.Atoi(fields[1])
	p.group, _ = strconv.Atoi(fields[2])
	p.session, _ = strconv.Atoi(fields[3])
	p.name = string(text[bytes.IndexByte(text, '(')+1 : nameEnd])
	p.started, _ = strconv.ParseUint(fields[19], 10, 64)
	return p, true
}

// hasRun reports whether the process was started with that run in its RunsVariable.
func hasRun(id int, run string) bool {
	environment, _ := os.ReadFile("/proc/" + strconv.Itoa(id) + "/environ")
	for variable := range bytes.SplitSeq(environment, []byte{0}) {
		if runs, ok := bytes.CutPrefix(variable, []byte(RunsVariable+"=")); ok {
			return slices.Contains(strings.Fields(string(runs)), run)
		}
	}
	return false
}

// findFamilies is families for processes that are expected below a subreaper. Reading about thousands of others would
// delay a signal past the end of the lease, so it does that only to make sure that none is left.
func findFamilies(reaper int, isRoot func(proc) bool) []proc {
	members := families(procIDsBelow(reaper), isRoot)
	if slices.ContainsFunc(members, func(p proc) bool { return !p.zombie }) {
		return members
	}
	return families(procIDs(), isRoot)
}

// families returns those of the processes for which isRoot is true, and all their descendants.
func families(ids []int, isRoot func(proc) bool) (members []proc) {
	all := make(map[int]proc, len(ids))
	for _, id := range ids {
		if p, ok := readProc(id); ok {
			all[id] = p
		}
	}
	children := make(map[int][]proc)
	for id, p := range all {
		if _, known := all[p.parent]; !known { // the parent may have exited meanwhile, and left it to another
			if again, ok := readProc(id); ok {
				p = again
			}
		}
		if isRoot(p) {
			members = append(members, p)
		} else {
			children[p.parent] = append(children[p.parent], p)
		}
	}
	for i := 0; i < len(members); i++ {
		members = append(members, children[members[i].id]...)
	}
	return members
}
