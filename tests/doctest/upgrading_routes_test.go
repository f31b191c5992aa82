package doctest_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store/memstore"
)

// This file plays the deploys of docs/upgrading.md that change routes. Old and new workers run side by side.

type shopJob struct {
	ID        string    `json:"id"`
	Type      string    `json:"type,omitempty"`
	CreatedAt time.Time `json:"created_at"`
}

// A fleet is a queue, a store and their workers. It is also their provider, which knows keys.
type fleet struct {
	t       *testing.T
	queue   *memqueue.Queue
	records *memstore.Store
	sent    []memqueue.Message
	waits   atomic.Int32 // deliveries that met a worker without their route

	mu      sync.Mutex
	effects map[string]map[string]bool // the keys that the provider has seen for each kind and id
}

func inFleet(t *testing.T, play func(*testing.T, *fleet)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		play(t, &fleet{
			t: t, queue: memqueue.New(memqueue.Config{}), records: memstore.New(),
			effects: map[string]map[string]bool{},
		})
	})
}

// perform loses the first response for each key. So each job is unknown for a while, and any worker may get its retry.
func (f *fleet) perform(kind, key string, j shopJob) (id string, _ error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	name := kind + " " + j.ID
	if f.effects[name][key] {
		return "id", nil
	}
	if f.effects[name] == nil {
		f.effects[name] = map[string]bool{}
	}
	f.effects[name][key] = true
	return "", errors.New("the response is lost")
}

func (f *fleet) Refund(_ context.Context, key string, j shopJob) (string, error) {
	return f.perform("refund", key, j)
}

func (f *fleet) Send(_ context.Context, key string, j shopJob) (string, error) {
	return f.perform("mail", key, j)
}

func (f *fleet) start(cfg consumer.Config) *workertest.RunningWorker {
	f.t.Helper()
	cfg.Source, cfg.Store, cfg.Logger = f.queue.Source(), f.records, slog.New(slog.DiscardHandler)
	cfg.Backoff = time.Minute // Unknown outcomes outlast a stage of the deploy.
	cfg.Observe = func(_ context.Context, e consumer.Event) {
		if e.InvalidReason == deadletter.UnknownOperation {
			f.waits.Add(1)
		}
	}
	c, err := consumer.New(cfg)
	if err != nil {
		f.t.Fatal(err)
	}
	return workertest.StartWorker(f.t, c)
}

// send sends a job. An empty name leaves out Operation-Name.
func (f *fleet) send(name string, j shopJob) {
	body, _ := json.Marshal(j)
	m := memqueue.Message{Attributes: map[string]string{queue.DefaultKeyAttribute: j.ID}, Body: body}
	if name != "" {
		m.Attributes[queue.DefaultOperationAttribute] = name
	}
	f.sent = append(f.sent, m)
	f.queue.Send(m)
}

// sendAllAgain lets the first attempts run, and then repeats every message so far.
func (f *fleet) sendAllAgain() {
	workertest.AdvanceFakeTime(time.Second)
	f.queue.Send(f.sent...)
	workertest.AdvanceFakeTime(10 * time.Second)
}

// finish waits for the last retries, and counts the jobs that took effect and those that did so twice.
func (f *fleet) finish() (done, repeated int) {
	f.t.Helper()
	workertest.AdvanceFakeTime(time.Hour)
	if f.queue.Len() > 0 {
		f.t.Errorf("%d messages are left in the queue", f.queue.Len())
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, keys := range f.effects {
		repeated += len(keys) - 1
	}
	return len(f.effects), repeated
}

func (f *fleet) wantEachOnce(jobs int) {
	f.t.Helper()
	done, repeated := f.finish()
	if dead := len(f.queue.DeadLetters()); done != jobs || repeated > 0 || dead > 0 {
		f.t.Errorf("got %d jobs done, %d repeated and %d dead letters, want %d, 0 and 0", done, repeated, dead, jobs)
	}
}

// roll goes from one version to another, and calls stage with old workers, with both, and with new ones.
func (f *fleet) roll(from, to consumer.Config, stage func()) (last *workertest.RunningWorker) {
	old := f.start(from)
	stage()
	last = f.start(to)
	stage()
	old.Stop()
	stage()
	return last
}

func TestRollingDeployThatAddsOrRenamesATypeLosesAndRepeatsNothing(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ hadRoutes, rollsBack bool }{{false, false}, {true, false}, {true, true}} {
		inFleet(t, func(t *testing.T, f *fleet) {
			day := dedupe.SameKey(24 * time.Hour)
			before := consumer.Config{Operation: "refund", Handler: consumer.Call(f.Refund), Recovery: day}
			if c.hadRoutes {
				before = consumer.Config{Routes: []consumer.Route{
					{Operation: "refund", Handler: consumer.Call(f.Refund), Recovery: day},
				}}
			}
			after := consumer.Config{Routes: []consumer.Route{
				{
					Operation: "refund", Types: []string{"refund", "refund.v2"},
					Handler: consumer.Call(f.Refund), Recovery: day,
				},
				{Operation: "mail", Handler: consumer.Call(f.Send), Recovery: day},
			}}
			orders := 0
			stage := func() { // The new producer comes too early, and repeats the old one's refunds.
				for range 10 {
					orders++
					for _, name := range []string{"refund", "refund.v2", "mail"} {
						f.send(name, shopJob{ID: fmt.Sprint("order-", orders)})
					}
				}
				f.sendAllAgain()
			}
			last := f.roll(before, after, stage)
			if c.rollsBack {
				last.Stop()
				last = f.roll(before, after, stage)
			}
			defer last.Stop()
			f.wantEachOnce(2 * orders)
			if f.waits.Load() == 0 {
				t.Error("no old worker has met a new type")
			}
		})
	}
}

// theSwitch is the worker before the split.
func theSwitch(f *fleet) consumer.Config {
	return consumer.Config{
		Operation: "jobs", Recovery: dedupe.SameKey(24 * time.Hour),
		Handler: consumer.Call(func(ctx context.Context, key string, j shopJob) (string, error) {
			switch j.Type {
			case "refund":
				return f.Refund(ctx, key, j)
			default:
				return f.Send(ctx, key, j)
			}
		}),
	}
}

var cutover = time.Date(2027, time.March, 1, 0, 0, 0, 0, time.UTC)

func splitAtTheCutover(f *fleet) (cfg consumer.Config) {
	bank, mailer, old := f, f, theSwitch(f)
	cfg.RoutingKey = consumer.KeyFunc(func(_ context.Context, m *queue.Message) (name string, ignore bool, err error) {
		var job struct {
			Type      string    `json:"type"`
			CreatedAt time.Time `json:"created_at"`
		}
		if err := json.Unmarshal(m.Body, &job); err != nil {
			return "", false, err
		}
		if job.CreatedAt.Before(cutover) { // This includes jobs that have no creation time.
			return "jobs", false, nil
		}
		return job.Type, false, nil
	})
	cfg.Routes = []consumer.Route{
		{Operation: "jobs", Handler: old.Handler, Recovery: old.Recovery},
		{Operation: "refund", Handler: consumer.Call(bank.Refund), Recovery: dedupe.SameKey(24 * time.Hour)},
		{Operation: "mail", Handler: consumer.Call(mailer.Send), Recovery: dedupe.SameKey(24 * time.Hour)},
	}
	return cfg
}

// sendJobs sends a refund and a mail with keys of their own, and then every job so far again.
func (f *fleet) sendJobs(created time.Time) {
	for _, kind := range []string{"refund", "mail"} {
		f.send("", shopJob{ID: fmt.Sprint("job-", len(f.sent)), Type: kind, CreatedAt: created})
	}
	f.sendAllAgain()
}

// deployBeforeTheCutover replaces the switch. Some of its jobs have no time.
func (f *fleet) deployBeforeTheCutover(to consumer.Config) *workertest.RunningWorker {
	return f.roll(theSwitch(f), to, func() {
		f.sendJobs(time.Time{})
		f.sendJobs(cutover.Add(-time.Second))
	})
}

func TestSplitAtACutoverRepeatsNothing(t *testing.T) {
	t.Parallel()
	inFleet(t, func(_ *testing.T, f *fleet) {
		f.deployBeforeTheCutover(splitAtTheCutover(f)).Stop() // Until the cutover, a rollback is safe.
		defer f.deployBeforeTheCutover(splitAtTheCutover(f)).Stop()
		f.sendJobs(cutover)
		for _, kind := range []string{"refund", "mail"} { // The switch would have rejected the second of these.
			f.send("", shopJob{ID: "order-17", Type: kind, CreatedAt: cutover})
		}
		jobs := len(f.sent)
		workertest.AdvanceFakeTime(time.Hour)
		f.sendAllAgain()
		f.wantEachOnce(jobs)
	})
}

func TestOldJobIsADeadLetterOnceTheSwitchIsRemoved(t *testing.T) {
	t.Parallel()
	inFleet(t, func(t *testing.T, f *fleet) {
		cfg := splitAtTheCutover(f)
		last := f.deployBeforeTheCutover(cfg)
		f.wantEachOnce(len(f.sent))
		last.Stop()
		cfg.Routes = cfg.Routes[1:]
		defer f.start(cfg).Stop()
		f.sendAllAgain()
		_, repeated := f.finish()
		if dead := len(f.queue.DeadLetters()); repeated > 0 || dead != len(f.sent) {
			t.Errorf("got %d repeated jobs and %d dead letters, want 0 and %d", repeated, dead, len(f.sent))
		}
	})
}
