package soak

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/tests/bench/task"
)

// workerArgs is passed to the worker process as a single JSON argument.
type workerArgs struct {
	Plan         RunPlan
	Queue, Topic task.Task
}

// An outputLine is one line of worker output: either a sample or the final checksum.
type outputLine struct {
	Sample *ResourceSample `json:",omitempty"`
	Sum    *EffectChecksum `json:",omitempty"`
}

// RunWorker runs the worker that the soak test checks for leaks. It consumes from SQS and Kafka and periodically prints
// its own memory usage and goroutine count. It shuts down when its input is closed.
func RunWorker(ctx context.Context, arg string, in io.Reader, out io.Writer) error {
	var w workerArgs
	if err := json.Unmarshal([]byte(arg), &w); err != nil {
		return fmt.Errorf("decoding worker arguments: %w", err)
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	go func() {
		_, _ = io.Copy(io.Discard, in)
		stop()
	}()
	counter := &effectCounter{plant: w.Plan.Plant}
	consumers, err := w.consumers(counter)
	if err != nil {
		return err
	}
	lines := json.NewEncoder(out)
	var running sync.WaitGroup
	ended := make([]error, len(consumers))
	for i, c := range consumers {
		running.Go(func() {
			defer stop() // If either consumer exits, stop the other too.
			ended[i] = c.Run(ctx)
		})
	}
	err = printSamples(ctx, w.Plan.SampleInterval, counter, lines)
	stop()
	running.Wait()
	sum := counter.checksum()
	return errors.Join(errors.Join(ended...), err, lines.Encode(outputLine{Sum: &sum}))
}

// consumers returns one consumer per transport, each with a different recovery strategy.
func (w workerArgs) consumers(counter *effectCounter) ([]*consumer.Consumer, error) {
	cfg := w.Queue.AWSConfig()
	// The load produces dead letters by design, so suppress the warnings about them.
	logger := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	records, err := dynamo.New(dynamodb.NewFromConfig(cfg), w.Queue.Table, dynamo.Config{})
	if err != nil {
		return nil, err
	}
	queue, err := sqs.New(awssqs.NewFromConfig(cfg), w.Queue.QueueURL, sqs.Config{
		Logger: logger, WaitTime: time.Second, // Keep polls short, because shutdown waits for the last one.
	})
	if err != nil {
		return nil, err
	}
	topic := kafka.Topic(w.Topic.Topic, kafka.Config{
		Brokers: w.Topic.Brokers, Group: w.Topic.Topic,
		DeadLetter: w.Topic.DeadLetter, Logger: logger,
	})
	first, err := consumer.New(consumer.Config{
		Operation: "refund", Source: queue, Store: records, Handler: consumer.JSON(counter.runInStep),
		Recovery: reconcile.Lookup(time.Minute, reconcile.Step("pay", inconclusiveLookup)), Logger: logger,
		Reconciler: reconcile.Config{ScanInterval: reconcile.NeverScan},
	})
	if err != nil {
		return nil, err
	}
	payout := consumer.JSON(func(_ context.Context, op *dedupe.Operation, r Request) (string, error) {
		return counter.run(op, r)
	})
	second, err := consumer.New(consumer.Config{
		Operation: "payout", Source: topic, Store: records, Handler: payout,
		Recovery: dedupe.AtLeastOnce(), Logger: logger,
	})
	return []*consumer.Consumer{first, second}, err
}

// An effectCounter counts successful operations. If plant is set, it leaks that many bytes per operation to verify that
// the test detects leaks.
type effectCounter struct {
	mu    sync.Mutex
	sum   EffectChecksum
	plant int
	kept  [][]byte
}

// runInStep calls run inside a dedupe.Step, as Lookup recovery requires. The step returns a fixed ID because some
// results are too long to be stored as an ID.
func (c *effectCounter) runInStep(ctx context.Context, op *dedupe.Operation, r Request) (result string, err error) {
	_, err = dedupe.Step(ctx, op, "pay", func(context.Context, string) (_ string, err error) {
		result, err = c.run(op, r)
		return "paid", err
	})
	return result, err
}

// inconclusiveLookup is never called, because the soak test never interrupts a step.
func inconclusiveLookup(context.Context, reconcile.Query) (id string, found bool, err error) {
	return "", false, errors.New("the soak test does not track effects by key")
}

func (c *effectCounter) run(op *dedupe.Operation, r Request) (string, error) {
	result, err := handleLoadRequest(op, r)
	if err != nil {
		return "", err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sum.add(r.Number)
	if c.plant > 0 {
		c.kept = append(c.kept, make([]byte, c.plant))
	}
	return result, nil
}

func (c *effectCounter) checksum() EffectChecksum {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.sum
}

// printSamples periodically prints the process's resource usage until ctx is done.
func printSamples(ctx context.Context, every time.Duration, counter *effectCounter, lines *json.Encoder) error {
	start := time.Now()
	tick := time.NewTicker(every)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		s, err := takeSample()
		if err != nil {
			return err
		}
		s.After = time.Since(start)
		s.Handled = counter.checksum().Effects
		if err := lines.Encode(outputLine{Sample: &s}); err != nil {
			return fmt.Errorf("writing sample: %w", err)
		}
	}
}

func takeSample() (ResourceSample, error) {
	runtime.GC()
	runtime.GC() // The contents of a sync.Pool survive one collection.
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	resident, err := residentMemory()
	return ResourceSample{Heap: m.HeapAlloc, Resident: resident, Goroutines: runtime.NumGoroutine()}, err
}

// residentMemory returns the resident set size (VmRSS) in bytes. See
// https://man7.org/linux/man-pages/man5/proc_pid_status.5.html.
func residentMemory() (uint64, error) {
	status, err := os.ReadFile("/proc/self/status")
	if err != nil {
		return 0, fmt.Errorf("the soak test requires Linux: %w", err)
	}
	_, rest, _ := strings.Cut(string(status), "VmRSS:")
	number, _, _ := strings.Cut(strings.TrimSpace(rest), " ")
	kib, err := strconv.ParseUint(number, 10, 64)
	if err != nil {
		return 0, fmt.Errorf("parsing VmRSS in /proc/self/status: %w", err)
	}
	return kib << 10, nil
}
