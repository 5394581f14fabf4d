package supervise

import (
	"errors"
	"maps"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// descendants finds the processes that a command has started, whatever group or session they have made. This process
// is a subreaper, so they stay its descendants when their parents exit.
//
// It also keeps a tripwire for each of their process groups, in case this process and the guard are killed together.
type descendants struct {
	command proc
	self    int
	session int
	guard   int
	stop    chan struct{}
	stopped chan struct{}

	mu    sync.Mutex        // guards wires, and is never held while /proc is read
	wires map[int]*tripwire // by process group
}

// commandAttributes returns how a command is started, and makes this process the one that inherits its orphans.
func commandAttributes() *syscall.SysProcAttr {
	_ = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) // since Linux 3.4
	// Pdeathsig also comes when the starting thread exits. Go ends only threads that are locked to a goroutine.
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}

// trackDescendants is called while the command waits at the gate, and thus has started nothing.
func trackDescendants(command, guard int) *descendants {
	d := &descendants{self: os.Getpid(), guard: guard, stop: make(chan struct{}), stopped: make(chan struct{}), wires: make(map[int]*tripwire)}
	d.session, _ = unix.Getsid(0)
	d.command, _ = readProc(command)
	d.command.id = command
	d.wire(command)
	strangers := make(map[int]bool)
	for _, id := range procIDs() {
		strangers[id] = id != command
	}
	go d.patrol(strangers)
	return d
}

// nameAtExit waits until a child has exited, without reaping it, and returns the name of the last program that it ran.
func nameAtExit(child int) string {
	for err := error(unix.EINTR); errors.Is(err, unix.EINTR); {
		err = unix.Waitid(unix.P_PID, child, new(unix.Siginfo), unix.WEXITED|unix.WNOWAIT, nil)
	}
	p, _ := readProc(child)
	return p.name
}

// list returns the command and its descendants. One that has exited is listed a last time, since it may have started
// another while the list was made.
func (d *descendants) list() (all []descendant) {
	for _, p := range findFamilies(d.self, d.isRoot) {
		all = append(all, descendant{id: p.id, group: p.group, name: p.name, apart: p.session != d.session, orphan: p.parent == d.self, zombie: p.zombie})
	}
	return all
}

// isRoot reports whether a process is the command or an orphan of it, and reaps an orphan that has exited.
func (d *descendants) isRoot(p proc) bool {
	if p.parent != d.self || p.id == d.guard {
		return false
	}
	if p.id == d.command.id {
		return true
	}
	if p.zombie {
		_, _ = syscall.Wait4(p.id, nil, syscall.WNOHANG, nil)
	}
	// A shell that executes this program leaves it its children, such as the tee of 2> >(tee log).
	return p.started >= d.command.started && p.group != syscall.Getpgrp()
}

// The kernel tells no ordinary process when another makes a group, so patrol polls: often after the start and after
// each new group, when more are likely, and less often later.
const (
	shortestPatrol = 2 * time.Millisecond
	longestPatrol  = 100 * time.Millisecond // the README promises that a group is found this soon

	// patrolBackoff makes the pause grow by 10 ms for each second that passes.
	patrolBackoff = 100

	// pausePerStranger is twenty times what it takes to list a process.
	pausePerStranger = 20 * time.Microsecond

	// A daemon may make groups for ever, as by calling timeout(1) every second. So the pause of a command that is no
	// longer new has a floor, which keeps the patrol to a few percent of a core. The floor grows with the command's
	// processes, because each patrol reads about all of them. It is low for a script, whose steps come in bursts.
	settledPatrol  = 20 * time.Millisecond
	pausePerMember = time.Millisecond
)

// patrolPause returns the time until the next patrol. The command has run for age, and has made no group for calm.
// members is the number of its processes, and strangers that of all others.
func patrolPause(age, calm time.Duration, members, strangers int) time.Duration {
	listing := time.Duration(strangers) * pausePerStranger
	floor := min(age/patrolBackoff, settledPatrol+time.Duration(members)*pausePerMember)
	return min(max(shortestPatrol, listing, floor, calm/patrolBackoff), longestPatrol)
}

// patrol gives each new process group a tripwire until close or disown is called. It does not read about strangers again, which
// are the processes known not to belong to the command.
func (d *descendants) patrol(strangers map[int]bool) {
	defer close(d.stopped)
	began, ownGroup := time.Now(), syscall.Getpgrp()
	changed := began
	var ours []proc
	for {
		select {
		case <-d.stop:
			return
		case <-time.After(patrolPause(time.Since(began), time.Since(changed), len(ours), len(strangers))):
		}
		ids := procIDs()
		ours = families(slices.DeleteFunc(slices.Clone(ids), func(id int) bool { return strangers[id] }), d.isRoot)
		clear(strangers)
		for _, id := range ids {
			strangers[id] = true
		}
		for _, p := range ours {
			delete(strangers, p.id)
		}
		d.mu.Lock()
		for _, p := range ours {
			if d.wires[p.group] == nil && p.group > 1 && p.group != ownGroup && !strangers[p.group] && d.wire(p.group) {
				changed = time.Now()
			}
		}
		for group, wire := range d.wires {
			if errors.Is(syscall.Kill(-group, 0), syscall.ESRCH) {
				wire.trip()
				delete(d.wires, group)
			}
		}
		d.mu.Unlock()
	}
}

func (d *descendants) wire(group int) bool {
	wire, err := newTripwire(group)
	if err == nil { // otherwise the guard is all there is
		d.wires[group] = wire
	}
	return err == nil
}

// close is called when the processes have ended.
func (d *descendants) close() {
	close(d.stop)
	<-d.stopped
	d.killGroups()
}

// disown is called in place of close if the processes are to outlive this one.
func (d *descendants) disown() {
	close(d.stop)
	<-d.stopped
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, wire := range d.wires {
		wire.remove()
	}
	clear(d.wires)
}

// killGroups kills the process groups that have a tripwire. It begins with the lowest ID, usually the oldest, because
// a script that outlived its step would begin the next one.
func (d *descendants) killGroups() {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, group := range slices.Sorted(maps.Keys(d.wires)) {
		d.wires[group].trip()
	}
	clear(d.wires)
}

// A tripwire makes the kernel kill a process group when this process ends, with no other process involved. It is a
// pipe with signal-driven I/O at both ends (see F_SETSIG in fcntl(2)): when either is closed, the other sends SIGKILL.
// The kernel refers to the group itself, not to its number, so a later group with that number is safe.
type tripwire [2]int

func newTripwire(group int) (*tripwire, error) {
	var w tripwire
	if err := unix.Pipe2(w[:], unix.O_CLOEXEC); err != nil {
		return nil, err
	}
	// The owner comes last, so that a wire that is given up halfway kills nobody.
	for _, setting := range [][2]int{{unix.F_SETSIG, int(unix.SIGKILL)}, {unix.F_SETFL, unix.O_ASYNC}, {unix.F_SETOWN, -group}} {
		for _, end := range w {
			if _, err := unix.FcntlInt(uintptr(end), setting[0], setting[1]); err != nil {
				w.trip()
				return nil, err
			}
		}
	}
	return &w, nil
}

// remove closes the pipe without killing anybody.
func (w *tripwire) remove() {
	for _, end := range w {
		_, _ = unix.FcntlInt(uintptr(end), unix.F_SETFL, 0)
	}
	w.trip()
}

func (w *tripwire) trip() {
	_ = unix.Close(w[0])
	_ = unix.Close(w[1])
}

// renameGuard gives the guard a process name that pkill redislock and killall redislock do not match.
func renameGuard() { _ = os.WriteFile("/proc/self/comm", []byte("lock-guard"), 0) }

// killAbandoned is how the guard kills a command. Orphans do not come to the guard, so it knows them by the run in
// their environment, or by an ancestor that has it.
func killAbandoned(parent, group int, run string) {
	// The work must end now. But if the group died before the search, its children would have no such ancestor.
	_ = kill(-group, syscall.SIGSTOP)
	// It looks until it has found nobody twice, since a process shows no environment while it executes a program.
	for calm, deadline := 0, time.Now().Add(5*time.Second); calm < 2 && time.Now().Before(deadline); calm++ {
		all := findFamilies(parent, func(p proc) bool { return p.group == group || hasRun(p.id, run) })
		_ = kill(-group, syscall.SIGKILL)
		for _, p := range all {
			if !p.zombie && syscall.Kill(p.id, syscall.SIGKILL) == nil {
				calm = -1
			}
		}
		time.Sleep(10 * time.Millisecond)
	}
}
