package crash

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"syscall"

	"github.com/claimonce/claimonce/proof/bench/task"
)

// A worker is one process of a contender. It runs until its standard input ends, so it cannot outlive the comparison.
type worker struct {
	cmd   *exec.Cmd
	stdin io.Closer
	ended chan struct{} // Read log and cmd.ProcessState only after this is closed.
	log   bytes.Buffer
}

func startWorker(ctx context.Context, program string, t task.Task) (*worker, error) {
	cmd, err := t.Command(ctx, program)
	if err != nil {
		return nil, err
	}
	w := &worker{cmd: cmd, ended: make(chan struct{})}
	cmd.Stderr = &w.log
	w.stdin, err = cmd.StdinPipe()
	if err != nil {
		return nil, fmt.Errorf("starting a worker: %w", err)
	}
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("starting a worker: %w", err)
	}
	go func() {
		defer close(w.ended)
		_ = cmd.Wait() // ProcessState says how it ended.
	}()
	return w, nil
}

// kill sends SIGKILL, and fails unless that is what ended the process.
func (w *worker) kill() error {
	err := w.cmd.Process.Signal(syscall.SIGKILL)
	<-w.ended
	status, _ := w.cmd.ProcessState.Sys().(syscall.WaitStatus)
	if err != nil || status.Signal() != syscall.SIGKILL {
		return w.failure()
	}
	return nil
}

// stop lets the worker finish what it has begun.
func (w *worker) stop() error {
	err := w.stdin.Close()
	<-w.ended
	if !w.cmd.ProcessState.Success() {
		return errors.Join(err, w.failure())
	}
	return nil
}

// failure describes a worker that has ended in a way that the script does not provide for.
func (w *worker) failure() error {
	return fmt.Errorf("a worker ended unexpectedly (%v):\n%s", w.cmd.ProcessState, &w.log)
}
