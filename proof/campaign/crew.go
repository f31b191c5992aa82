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

	"github.com/claimonce/claimonce/internal/retry"
)

// A crew supervises the worker processes, and replaces those that exit.
type crew struct {
	dir   string
	env   []string
	book  *book
	calls bool // Some members run a Call.

	mu      sync.Mutex
	members []*member
	closed  bool
	reaped  sync.WaitGroup

	kills, pauses, stops, crashes int
}

type member struct {
	place  int
	source string
	cmd    *exec.Cmd
	ends   bool // was told to exit
	paused bool
	since  time.Time // when it was stopped
	rested time.Time // not paused again before this
}

// start launches a worker in a slot, unless the campaign is over.
func (c *crew) start(place int) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil
	}
	m := &member{place: place, source: []string{overSQS, overKafka}[place%2]}
	path := filepath.Join(c.dir, fmt.Sprintf("worker%d.log", place))
	log, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600) //nolint:gosec // in its own folder
	if err != nil {
		return err
	}
	defer func() { _ = log.Close() }()
	program, err := os.Executable()
	if err != nil {
		return err
	}
	m.cmd = exec.CommandContext(context.Background(), program)
	m.cmd.Env = append(append([]string{}, c.env...), asWorker+"="+m.source)
	if c.calls && place%3 != 2 { // With six places, each source has two Calls and one handler with steps.
		m.cmd.Env = append(m.cmd.Env, byCall+"=yes")
	}
	m.cmd.Stderr = log
	out, err := m.cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := m.cmd.Start(); err != nil {
		return err
	}
	for len(c.members) <= place {
		c.members = append(c.members, nil)
	}
	c.members[place] = m
	c.reaped.Add(1)
	go c.follow(m, out)
	return nil
}

// follow reads a member's output until it exits, and then replaces it.
func (c *crew) follow(m *member, out io.Reader) {
	defer c.reaped.Done()
	for lines := bufio.NewScanner(out); lines.Scan(); {
		c.book.hear(lines.Text())
	}
	_ = m.cmd.Wait()
	c.mu.Lock()
	if !m.ends {
		c.crashes++ // often a server did not answer at start-up; see the worker's log
	}
	over := c.closed
	c.mu.Unlock()
	if over {
		return
	}
	pass(200 * time.Millisecond)
	if err := c.start(m.place); err != nil {
		fmt.Fprintln(os.Stderr, "campaign: starting a worker:", err)
	}
}

// upset kills, pauses or stops members until ctx ends.
func (c *crew) upset(ctx context.Context, rng *rand.Rand, mean, longest time.Duration) {
	for retry.Sleep(ctx, time.Duration(rng.Int64N(int64(2*mean)))) {
		place, what := rng.IntN(len(c.members)), rng.IntN(20)
		long := shortest + time.Duration(rng.Int64N(int64(longest-shortest)))
		c.mu.Lock()
		c.hit(place, what, long)
		c.mu.Unlock()
	}
}

// hit strikes the first working member from place on. It rarely kills a paused member, so most of those resume.
func (c *crew) hit(place, what int, long time.Duration) {
	still := 0
	for _, m := range c.members {
		if m.paused {
			still++
		}
	}
	m := c.members[place]
	for i := 0; i < len(c.members) && (m.ends || m.paused && what > 0); i++ {
		m = c.members[(place+i)%len(c.members)]
	}
	switch {
	case m.ends: // its place is about to be taken
	case what >= 10 && still < len(c.members)/2 && time.Now().After(m.rested):
		c.pause(m, long)
	case what == 9 && !m.paused:
		c.stops++
		c.signal(m, syscall.SIGTERM)
	default:
		c.kills++
		c.signal(m, syscall.SIGKILL)
	}
}

// shortest is the minimum pause. It exceeds a lease plus its margin, so that other workers take over.
const shortest = lease + skewMargin + time.Second/2

func (c *crew) pause(m *member, long time.Duration) {
	m.paused, m.since = true, time.Now()
	_ = m.cmd.Process.Signal(syscall.SIGSTOP)
	time.AfterFunc(long, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.resume(m)
	})
}

func (c *crew) resume(m *member) {
	if m.paused && !m.ends {
		if time.Since(m.since) >= shortest {
			c.pauses++
		}
		m.paused, m.rested = false, time.Now().Add(askAfter) // two pauses must not add up to a longer one
		_ = m.cmd.Process.Signal(syscall.SIGCONT)
	}
}

func (c *crew) signal(m *member, s syscall.Signal) {
	m.ends = true
	_ = m.cmd.Process.Signal(s) // it may have ended by itself just now
}

// calm resumes all paused members.
func (c *crew) calm() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, m := range c.members {
		c.resume(m)
	}
}

// close stops all members and waits for their output.
func (c *crew) close() {
	c.mu.Lock()
	c.closed = true
	for _, m := range c.members {
		if m != nil {
			c.signal(m, syscall.SIGKILL)
		}
	}
	c.mu.Unlock()
	c.reaped.Wait()
}
