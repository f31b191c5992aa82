// Package subprocess supervises child processes that run alongside a test or a benchmark.
// For a command that only runs to completion, use [exec.Cmd.Output].
package subprocess

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
)

// A Process is a started child process. All methods except ReadLine are safe for concurrent use.
//
// The child is not reaped before the first call to Done, Wait, Kill or WasKilled. Until then its process ID cannot be
// reused, and its output stays readable. Reaping closes Stdin and Stdout, so read the output first.
type Process struct {
	// Stdin is the child's standard input. It also closes if the parent crashes, so a child can use EOF to exit.
	Stdin io.WriteCloser
	// Stdout is the child's standard output, or nil if cmd.Stdout was already set. The child blocks when the pipe is
	// full, so set cmd.Stdout if the child produces a lot of output that you don't read.
	Stdout *bufio.Reader

	cmd      *exec.Cmd
	reapOnce sync.Once
	done     chan struct{} // Read err and cmd.ProcessState only after this is closed.
	err      error
}

// Start starts cmd, whose Stdin must be nil. The caller must call Wait or Kill. Tests use [StartInTest].
func Start(cmd *exec.Cmd) (*Process, error) {
	stdin, err := cmd.StdinPipe()
	if err != nil {
		return nil, fmt.Errorf("subprocess: opening standard input: %w", err)
	}
	p := &Process{Stdin: stdin, cmd: cmd, done: make(chan struct{})}
	if cmd.Stdout == nil {
		stdout, err := cmd.StdoutPipe()
		if err != nil {
			return nil, fmt.Errorf("subprocess: opening standard output: %w", err)
		}
		p.Stdout = bufio.NewReader(stdout)
	}
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("subprocess: starting: %w", err)
	}
	return p, nil
}

// TB is the subset of testing.TB that [StartInTest] needs. It exists so that non-test programs can use this package
// without importing testing.
type TB interface {
	Helper()
	Fatal(args ...any)
	Cleanup(f func())
	Output() io.Writer
}

// StartInTest starts cmd or fails the test. The test's cleanup kills the child and waits for it.
// The child's standard error goes to the test's log, unless cmd.Stderr is already set.
func StartInTest(t TB, cmd *exec.Cmd) *Process {
	t.Helper()
	if cmd.Stderr == nil {
		cmd.Stderr = t.Output()
	}
	p, err := Start(cmd)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Kill)
	return p
}

// ReadLine waits for the next line of Stdout and returns it without surrounding whitespace. It returns an error if the
// child exits first.
func (p *Process) ReadLine() (string, error) {
	line, err := p.Stdout.ReadString('\n')
	return strings.TrimSpace(line), err
}

// PID returns the child's process ID.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Signal sends the child a signal, such as SIGTERM, SIGSTOP or SIGCONT, without waiting for it to take effect.
func (p *Process) Signal(sig os.Signal) error { return p.cmd.Process.Signal(sig) }

// Done returns a channel that is closed when the child has exited.
func (p *Process) Done() <-chan struct{} {
	p.reapOnce.Do(func() {
		go func() {
			defer close(p.done)
			p.err = p.cmd.Wait()
		}()
	})
	return p.done
}

// Wait waits for the child to exit. Every call returns the result of [exec.Cmd.Wait].
func (p *Process) Wait() error {
	<-p.Done()
	return p.err
}

// Kill sends SIGKILL, and waits for the child to exit.
func (p *Process) Kill() {
	_ = p.Signal(os.Kill) // The child may have exited already.
	<-p.Done()
}

// ExitStatus waits for the child to exit and describes how it ended, as in "exit status 1" or "signal: killed".
func (p *Process) ExitStatus() string {
	<-p.Done()
	return p.cmd.ProcessState.String()
}

// Panicked waits for the child to exit and reports whether its exit status was 2. A Go program exits with that status
// after a panic, a fatal runtime error, SIGABRT or SIGQUIT.
func (p *Process) Panicked() bool {
	<-p.Done()
	return p.cmd.ProcessState.ExitCode() == 2
}

// WasKilled waits for the child to exit and reports whether it was terminated by SIGKILL.
func (p *Process) WasKilled() bool {
	<-p.Done()
	status, ok := p.cmd.ProcessState.Sys().(syscall.WaitStatus)
	return ok && status.Signaled() && status.Signal() == syscall.SIGKILL
}

// LogTail returns the end of a child's log file for use in a failure message, or the reason why it cannot be read.
func LogTail(path string) string {
	const size = 256 << 10        // A fatal error is followed by the stacks of all goroutines.
	log, err := os.ReadFile(path) //nolint:gosec // the test's own file
	if err != nil {
		return err.Error()
	}
	return string(log[max(len(log)-size, 0):])
}
