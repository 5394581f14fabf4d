package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/platform"
	"github.com/redislock/redislock/test/chaos/check"
	"github.com/redislock/redislock/test/chaos/history"
)

// A process is a worker or the guarded resource.
type process struct {
	withoutEvents int // how many of a worker's managers hear no keyspace events

	name  string
	cmd   *exec.Cmd
	stdin io.WriteCloser   // tells a worker how far the episode is: see runWorker
	gone  chan struct{}    // closed when it has ended
	state *os.ProcessState // how, once gone
}

func (p *process) lives() bool {
	select {
	case <-p.gone:
		return false
	default:
		return true
	}
}

// startResource starts the guarded resource, which runs until killAll.
func (e *episode) startResource() error {
	cmd := exec.Command(os.Args[0], "resource", filepath.Join(e.dir, "resource.log"))
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if e.resource, err = e.start("resource", cmd); err != nil {
		return err
	}
	addr, err := bufio.NewReader(out).ReadString('\n')
	e.resourceAddr = strings.TrimSpace(addr)
	return err
}

// startWorker puts a new process into the slot.
func (e *episode) startWorker(slot int) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.ending {
		return nil // the others are about to finish
	}
	e.started++
	name := fmt.Sprintf("w%d.%d", slot, e.started)
	load := workload{
		Name: name, Seed: e.rng.Uint64(), Log: filepath.Join(e.dir, name+".log"),
		Reach: e.site.reach(), Via: e.proxies[slot].addrs(), Resource: e.resourceAddr, Password: e.password,
		Managers: managers, Callers: callers, Keys: e.site.keys(), MinTTL: minTTL, MaxTTL: e.fault.maxTTL(), Parks: e.fault.parks(),
		ParkedTTL: cmp.Or(e.fault.parkedTTL, parkedTTL), Quitters: e.fault.quitters, Forgets: e.fault.forgets, Replicated: e.fault.replicated,
		Guarded: e.fault.guarded,
	}
	if e.fault.besides() {
		load.Beside = e.beside
	}
	if e.fault.atTurns != nil {
		load.ParkedHold = heldAtTurns
	}
	if e.fault.forgets {
		load.MinTTL, load.MaxTTL = commonTTL, commonTTL+4*time.Millisecond
	}
	withoutEvents := 0
	for m := range managers {
		mode := redislock.KeyspacePassive
		if !e.listens(slot, m) {
			mode = redislock.KeyspaceOff
		} else if e.fault.listeners == oneManager {
			mode = redislock.KeyspaceAuto
		}
		if mode == redislock.KeyspaceOff || (mode == redislock.KeyspacePassive && e.flags != eventFlags) {
			withoutEvents++
		}
		load.Keyspace = append(load.Keyspace, mode)
	}
	if load.Available = e.fault.available; load.Available {
		load.Callers, load.Polls = 1, slot > 0
		if e.fault.second != (check.SecondClass{}) { // without the append-only file, a second holder cannot be judged
			load.Callers = 0
		}
	}
	if e.fault.sparse {
		load.Callers = 1
	}
	if e.fault.crash {
		load.CrashAt = 1 + e.rng.Int64N(600)
	}
	text, err := json.Marshal(load)
	if err != nil {
		return err
	}
	w, err := e.start(name, exec.Command(os.Args[0], "worker", string(text)))
	if err != nil {
		return err
	}
	w.withoutEvents = withoutEvents
	e.workers[slot] = w
	go e.watch(slot, w)
	return nil
}

// listens decides whether a manager of a new worker uses keyspace events.
func (e *episode) listens(slot, manager int) bool {
	if e.fault.listeners == byChance {
		return e.rng.IntN(3) > 0
	}
	return e.fault.listeners == oneManager && slot == 0 && manager == 0
}

// start starts a process whose errors go to a file, and which ends with the
// controller.
func (e *episode) start(name string, cmd *exec.Cmd) (*process, error) {
	stderr, err := os.Create(filepath.Join(e.dir, name+".stderr"))
	if err != nil {
		return nil, err
	}
	defer stderr.Close()
	cmd.Stderr = stderr
	cmd.Env = append(os.Environ(), "GORACE=halt_on_error=1 exitcode=66", "GOTRACEBACK=all")
	platform.EndWithParent(cmd, syscall.SIGKILL)
	stdin, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	p := &process{name: name, cmd: cmd, stdin: stdin, gone: make(chan struct{})}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	go func() {
		p.state, _ = cmd.Process.Wait()
		close(p.gone)
	}()
	return p, nil
}

// watch replaces a worker that was killed, and reports one that ended by itself
// before it was told to.
func (e *episode) watch(slot int, w *process) {
	<-w.gone
	status := w.state.Sys().(syscall.WaitStatus)
	switch {
	case status.Signaled() && status.Signal() == syscall.SIGKILL:
		e.log.Add(history.Event{Process: w.name, Kind: history.Killed})
		if e.fault.crash {
			e.count("crash at a step", w.name)
		}
		if err := e.startWorker(slot); err != nil {
			e.complain("worker: %v", err)
		}
	case !w.state.Success():
		e.complain("%s ended: %v; see %s.stderr", w.name, w.state, w.name)
	}
}

// owner returns the worker that made the owner value, if it lives.
func (e *episode) owner(value string) *process {
	for _, w := range e.current() {
		if strings.HasPrefix(value, w.name+"/") {
			return w
		}
	}
	return nil
}

func (e *episode) current() []*process {
	e.mu.Lock()
	defer e.mu.Unlock()
	return append([]*process(nil), e.workers[:]...)
}

// killAll ends what is left at the end of the episode.
func (e *episode) killAll() {
	e.mu.Lock()
	e.ending = true
	all := append(e.workers[:], e.resource)
	e.mu.Unlock()
	for _, p := range all {
		if p != nil {
			_ = p.cmd.Process.Kill()
			<-p.gone
		}
	}
}
