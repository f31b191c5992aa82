package crash

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"syscall"

	"github.com/claimonce/claimonce/internal/testkit/subprocess"
	"github.com/claimonce/claimonce/tests/bench/task"
)

// A workerProcess is a running instance of a contender. It exits when its standard input is closed, so it cannot
// outlive the benchmark.
type workerProcess struct {
	*subprocess.Process

	log bytes.Buffer // captured stderr; safe to read only after the process exits
}

func startWorker(ctx context.Context, program string, t task.Task) (*workerProcess, error) {
	cmd, err := t.Command(ctx, program)
	if err != nil {
		return nil, err
	}
	w := &workerProcess{}
	cmd.Stdout, cmd.Stderr = io.Discard, &w.log
	w.Process, err = subprocess.Start(cmd)
	if err != nil {
		return nil, fmt.Errorf("starting a worker: %w", err)
	}
	return w, nil
}

// kill sends SIGKILL to the worker. It returns an error if the process exited for any other reason.
func (w *workerProcess) kill() error {
	err := w.Signal(syscall.SIGKILL)
	if !w.WasKilled() || err != nil {
		return w.unexpectedExitError()
	}
	return nil
}

// stop shuts the worker down gracefully and waits for it to exit.
func (w *workerProcess) stop() error {
	err := w.Stdin.Close()
	if w.Wait() != nil {
		return errors.Join(err, w.unexpectedExitError())
	}
	return nil
}

// unexpectedExitError returns an error with the exit status and log of a worker that exited unexpectedly.
func (w *workerProcess) unexpectedExitError() error {
	return fmt.Errorf("worker exited unexpectedly (error: %v):\n%s", w.Wait(), &w.log)
}
