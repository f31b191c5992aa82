package contest

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/claimonce/claimonce/proof/bench/server"
	"github.com/claimonce/claimonce/proof/bench/task"
)

// together lets several processes share the messages. It polls the server for the backlog; these polls are not counted.
func (h *Hall) together(ctx context.Context, c Contender, t task.Task, processes int) (task.Report, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	t.Shared = true
	var mu sync.Mutex
	var sum task.Report
	var errs []error
	var running sync.WaitGroup
	var ends []io.Closer
	for range processes {
		r, w := io.Pipe()
		ends = append(ends, w)
		running.Go(func() {
			one, err := start(ctx, h.program(c), t, r)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				errs = append(errs, err)
				cancel() // the others would wait for what it has received
				return
			}
			sum = add(sum, one)
		})
	}
	if err := h.emptied(ctx); err != nil {
		errs = append(errs, err)
		cancel()
	}
	for _, e := range ends {
		_ = e.Close()
	}
	running.Wait()
	return sum, errors.Join(errs...)
}

func (h *Hall) emptied(ctx context.Context) error {
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for {
		a, err := h.Ask(server.Order{Tally: true, Left: true})
		if err != nil || a.Tally.Left == 0 {
			return err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// add: of times that pass side by side the longest counts.
func add(a, b task.Report) task.Report {
	return task.Report{
		CPU: a.CPU + b.CPU, Mallocs: a.Mallocs + b.Mallocs, Bytes: a.Bytes + b.Bytes,
		Peak: a.Peak + b.Peak, Handled: a.Handled + b.Handled,
		Wall: max(a.Wall, b.Wall), StartUp: max(a.StartUp, b.StartUp),
	}
}
