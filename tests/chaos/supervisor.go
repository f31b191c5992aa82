package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/claimonce/claimonce/internal/std/backoff"
	"github.com/claimonce/claimonce/internal/testkit/subprocess"
)

// A workerSupervisor starts the worker processes, disrupts them, and replaces those that exit.
//
// Each slot runs one process at a time and always uses the same source, SQS or Kafka. At most half of the processes are
// paused at once. A process is never paused twice in quick succession, because the pauses could add up to more than the
// maximum latency (the time that a reconciler waits before looking up a payment). A request that arrived after the
// lookup could cause a double payment.
type workerSupervisor struct {
	dir             string
	env             []string
	reports         *workerReports
	stderr          io.Writer
	useCallHandlers bool // Two thirds of the workers use only consumer.Call handlers, as in a rolling deploy.

	mu        sync.Mutex
	processes []*workerProcess
	closed    bool
	reaped    sync.WaitGroup

	kills, pauses, stops int
	crashes              []string // the exit status of each worker that exited by itself or panicked
}

type workerProcess struct {
	slot         int
	source       string
	child        *subprocess.Process
	exiting      bool // the supervisor has sent SIGTERM or SIGKILL
	paused       bool
	pausedAt     time.Time
	pausableFrom time.Time
}

// startWorker launches a worker in a slot, unless the chaos test is over.
func (s *workerSupervisor) startWorker(slot int) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil
	}
	p := &workerProcess{slot: slot, source: []string{overSQS, overKafka}[slot%2]}
	log, err := os.OpenFile(s.logPath(slot), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer func() { _ = log.Close() }()
	program, err := os.Executable()
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(context.Background(), program)
	cmd.Env = append(append([]string{}, s.env...), envSource+"="+p.source)
	if s.useCallHandlers && slot%3 != 2 { // With six slots, two of each source's three workers use Call handlers.
		cmd.Env = append(cmd.Env, envCall+"=yes")
	}
	cmd.Stderr = log
	p.child, err = subprocess.Start(cmd)
	if err != nil {
		return err
	}
	for len(s.processes) <= slot {
		s.processes = append(s.processes, nil)
	}
	s.processes[slot] = p
	s.reaped.Add(1)
	go s.watchAndRestart(p)
	return nil
}

// logPath returns the file to which all of a slot's processes append their standard error.
func (s *workerSupervisor) logPath(slot int) string {
	return filepath.Join(s.dir, fmt.Sprintf("worker%d.log", slot))
}

// watchAndRestart reads a process's output until it exits, and then replaces it.
func (s *workerSupervisor) watchAndRestart(p *workerProcess) {
	defer s.reaped.Done()
	for lines := bufio.NewScanner(p.child.Stdout); lines.Scan(); {
		s.reports.parseLine(lines.Text())
	}
	<-p.child.Done()
	s.mu.Lock()
	// A worker must outlast every outage, even at startup, and must not panic during its shutdown either.
	if !p.exiting || p.child.Panicked() {
		s.recordCrash(p)
	}
	over := s.closed
	s.mu.Unlock()
	if over {
		return
	}
	sleep(200 * time.Millisecond)
	if err := s.startWorker(p.slot); err != nil {
		fmt.Fprintln(s.stderr, "chaos: starting a worker:", err)
	}
}

// recordCrash notes the worker's exit status, and prints the end of its log because the logs are deleted after the run.
func (s *workerSupervisor) recordCrash(p *workerProcess) {
	status := p.child.ExitStatus()
	s.crashes = append(s.crashes, status)
	fmt.Fprintf(s.stderr, "chaos: %s worker %d crashed (%s); its log ends with:\n%s\n",
		p.source, p.child.PID(), status, subprocess.LogTail(s.logPath(p.slot)))
}

// disrupt kills, pauses or gracefully stops random workers until ctx is done.
func (s *workerSupervisor) disrupt(ctx context.Context, rng *rand.Rand, mean, longest time.Duration) {
	for backoff.Sleep(ctx, time.Duration(rng.Int64N(int64(2*mean)))) {
		slot := rng.IntN(len(s.processes))
		roll := rng.IntN(rolls)
		pause := minPause + time.Duration(rng.Int64N(int64(longest-minPause)))
		s.mu.Lock()
		s.disruptOne(slot, roll, pause)
		s.mu.Unlock()
	}
}

// A random roll in [0, rolls) selects the disruption. The process is killed unless the roll selects a graceful stop or
// a pause that is currently allowed.
const (
	rolls          = 20
	rollKillPaused = 0  // Only this roll targets paused processes, so most of them get to resume.
	rollStop       = 9  // SIGTERM
	firstRollPause = 10 // SIGSTOP
)

// disruptOne disrupts the first eligible process, starting the search at slot.
func (s *workerSupervisor) disruptOne(slot, roll int, pause time.Duration) {
	paused := 0
	for _, p := range s.processes {
		if p.paused {
			paused++
		}
	}
	p := s.processes[slot]
	for i := 0; i < len(s.processes) && (p.exiting || p.paused && roll != rollKillPaused); i++ {
		p = s.processes[(slot+i)%len(s.processes)]
	}
	switch {
	case p.exiting: // The process is about to be replaced.
	case roll >= firstRollPause && paused < len(s.processes)/2 && time.Now().After(p.pausableFrom):
		s.pause(p, pause)
	case roll == rollStop && !p.paused:
		s.stops++
		s.signal(p, syscall.SIGTERM)
	default:
		s.kills++
		s.signal(p, syscall.SIGKILL)
	}
}

// minPause is the minimum pause. It exceeds a claim's lease plus the allowed clock skew, so that other workers take
// over.
const minPause = lease + maxClockSkew + time.Second/2

// maxPlainPause is the default maximum pause when the provider ignores idempotency keys. It is short enough that a
// paused worker's request still arrives within the maximum latency, before any lookup.
const maxPlainPause = 13 * time.Second

func (s *workerSupervisor) pause(p *workerProcess, pause time.Duration) {
	p.paused = true
	p.pausedAt = time.Now()
	_ = p.child.Signal(syscall.SIGSTOP)
	time.AfterFunc(pause, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.resume(p)
	})
}

func (s *workerSupervisor) resume(p *workerProcess) {
	if p.paused && !p.exiting {
		if time.Since(p.pausedAt) >= minPause {
			s.pauses++
		}
		p.paused = false
		p.pausableFrom = time.Now().Add(lookupDelay)
		_ = p.child.Signal(syscall.SIGCONT)
	}
}

func (s *workerSupervisor) signal(p *workerProcess, sig syscall.Signal) {
	p.exiting = true
	_ = p.child.Signal(sig) // The process may already have exited.
}

// resumeAll resumes all paused processes.
func (s *workerSupervisor) resumeAll() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.processes {
		s.resume(p)
	}
}

// close kills all processes and waits until their output has been read.
func (s *workerSupervisor) close() {
	s.mu.Lock()
	s.closed = true
	for _, p := range s.processes {
		if p != nil {
			s.signal(p, syscall.SIGKILL)
		}
	}
	s.mu.Unlock()
	s.reaped.Wait()
}
