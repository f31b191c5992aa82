package soak

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/subprocess"
	"github.com/claimonce/claimonce/tests/bench/contest"
	"github.com/claimonce/claimonce/tests/bench/server"
)

// WorkerCommand is the subcommand that runs this program as the soak test's worker.
const WorkerCommand = "soak-worker"

// A Result is the outcome of a soak test, which looks for leaks in a worker under a long, steady load.
type Result struct {
	Plan    RunPlan
	Samples []ResourceSample
	Sum     EffectChecksum
}

// drainTimeout is how long the worker may take to finish its backlog after the load ends. It allows for a retry.
const drainTimeout = 2 * time.Minute

// Run sends the load and samples the worker's resource usage. It returns an error if an operation is lost or
// duplicated. Use [Result.CheckGrowth] to check the samples for leaks.
func Run(ctx context.Context, p RunPlan) (Result, error) {
	r := Result{Plan: p}
	queue, err := contest.StartHarness(ctx)
	if err != nil {
		return r, err
	}
	topic, err := contest.StartHarness(ctx) // Each transport needs its own server.
	if err != nil {
		return r, errors.Join(err, queue.Close())
	}
	err = r.run(ctx, queue, topic)
	return r, errors.Join(err, queue.Close(), topic.Close())
}

func (r *Result) run(ctx context.Context, queue, topic *contest.Harness) error {
	q, err := queue.CallServer(server.Request{Transport: "SQS"})
	if err != nil {
		return err
	}
	t, err := topic.CallServer(server.Request{Transport: "Kafka"})
	if err != nil {
		return err
	}
	s, err := newSender(*q.Task, *t.Task)
	if err != nil {
		return err
	}
	defer s.topic.Close()
	alive, died := context.WithCancel(ctx) // Stop sending and waiting if the worker exits.
	defer died()
	w, err := startWorker(ctx, workerArgs{r.Plan, *q.Task, *t.Task}, died)
	if err != nil {
		return err
	}
	timed, cancel := context.WithTimeout(alive, r.Plan.Duration)
	defer cancel()
	err = errors.Join(s.sendAtRate(timed, r.Plan.Rate), ctx.Err())
	if err == nil {
		err = awaitEmptyBacklog(alive, queue, topic, s)
	}
	out, ended := w.stop()
	r.Sum = out.sum
	for _, one := range out.samples { // Samples from after the load would distort the trend.
		if one.After <= r.Plan.Duration {
			r.Samples = append(r.Samples, one)
		}
	}
	if err := errors.Join(err, ended); err != nil {
		return err
	}
	if r.Sum != s.want {
		return fmt.Errorf("%d operations took effect, want %d, each exactly once (checksum %x, want %x)",
			r.Sum.Effects, s.want.Effects, r.Sum.Check, s.want.Check)
	}
	return nil
}

// awaitEmptyBacklog waits until both the queue and the topic are drained.
func awaitEmptyBacklog(ctx context.Context, queue, topic *contest.Harness, s *loadSender) error {
	ctx, cancel := context.WithTimeout(ctx, drainTimeout)
	defer cancel()
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		q, err := queue.CallServer(server.Request{Stats: true, Left: true})
		if err != nil {
			return err
		}
		t, err := topic.CallServer(server.Request{Stats: true, Left: true})
		if err != nil {
			return err
		}
		// The server computes Left as prefilled records minus committed records. The topic was not prefilled, so add
		// the number of records that we sent.
		records := s.records + t.Stats.Left
		if q.Stats.Left == 0 && records == 0 {
			return nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return fmt.Errorf("%d SQS messages and %d Kafka records are still unprocessed %v after the load ended",
				q.Stats.Left, records, drainTimeout)
		}
	}
}

type workerProcess struct {
	process *subprocess.Process
	done    chan workerOutput
}

type workerOutput struct {
	samples []ResourceSample
	sum     EffectChecksum
	err     error
}

func startWorker(ctx context.Context, w workerArgs, died func()) (*workerProcess, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("locating the executable: %w", err)
	}
	arg, err := json.Marshal(w)
	if err != nil {
		return nil, fmt.Errorf("encoding worker arguments: %w", err)
	}
	cmd := exec.CommandContext(ctx, self, WorkerCommand, string(arg)) //nolint:gosec // re-executes this binary
	cmd.Stderr = os.Stderr
	process, err := subprocess.Start(cmd)
	if err != nil {
		return nil, fmt.Errorf("starting the worker: %w", err)
	}
	run := &workerProcess{process: process, done: make(chan workerOutput, 1)}
	go func() {
		run.done <- readWorkerOutput(process.Stdout)
		died()
	}()
	return run, nil
}

func readWorkerOutput(r io.Reader) workerOutput {
	var o workerOutput
	for lines := json.NewDecoder(r); ; {
		var l outputLine
		if err := lines.Decode(&l); errors.Is(err, io.EOF) {
			return o
		} else if err != nil {
			o.err = fmt.Errorf("reading worker output: %w", err)
			return o
		}
		if l.Sample != nil {
			o.samples = append(o.samples, *l.Sample)
		}
		if l.Sum != nil {
			o.sum = *l.Sum
		}
	}
}

// stop shuts the worker down gracefully and returns its output. The output must be fully read before calling Wait.
func (w *workerProcess) stop() (workerOutput, error) {
	_ = w.process.Stdin.Close()
	o := <-w.done
	if err := w.process.Wait(); err != nil {
		return o, fmt.Errorf("worker failed: %w", err)
	}
	return o, o.err
}
