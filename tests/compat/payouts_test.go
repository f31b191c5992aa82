package compat_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/testdiff"
	"github.com/claimonce/claimonce/store"
)

// This file resumes the payouts that a worker of an earlier commit has left in its table.

func readPinned[T any](t *testing.T, path string) (v T) {
	t.Helper()
	data, err := os.ReadFile(path)
	noError(t, err)
	noError(t, json.Unmarshal(data, &v))
	return v
}

// pinnedPayouts is a table and a bank as a worker left them.
type pinnedPayouts struct {
	StoppedAt time.Time // zero if the file does not say
	Items     []json.RawMessage
	History   map[string][]store.HistoryEntry // by key
	Paid      []string                        // "KEY STEP DOWNSTREAM-KEY" for each request that took effect

	records    store.Store
	honorsKeys bool       // the bank ignores a request whose downstream key it has paid
	lagsUntil  time.Time  // until then, the search finds nothing
	mu         sync.Mutex // guards Paid
}

// openPayouts loads a file into a new table, and advances the fake clock to the time when its worker stopped.
func openPayouts(t *testing.T, path string) *pinnedPayouts {
	t.Helper()
	p := readPinned[*pinnedPayouts](t, path)
	_, p.records = newTable(t, p.Items)
	time.Sleep(time.Until(p.StoppedAt))
	return p
}

// burstRecordID is the ID of the record through which the payouts' workers share their bursts.
const burstRecordID = "~checkpoint-burst-92026d2711e8562e"

// wantItemsToOpenWhole copies a file's payouts and its shared records to another table. A field that is lost on reading
// would be missing from the copy.
func wantItemsToOpenWhole(t *testing.T, path string, sharedIDs ...string) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		p := readPinned[*pinnedPayouts](t, path)
		time.Sleep(time.Until(p.StoppedAt))
		pinnedServer, pinned := newTable(t, p.Items)
		copyServer, copies := newTable(t, nil)
		for _, id := range append(slices.Collect(maps.Keys(p.History)), sharedIDs...) {
			rec, err := pinned.Load(t.Context(), payoutKey(id))
			noError(t, errors.Join(err, rec.Validate()))
			if diff := testdiff.Diff(rec.History, p.History[id]); diff != "" {
				t.Errorf("%s: the history differs %s", id, diff)
			}
			_, err = copies.CompareAndSwap(t.Context(), rec.Key, store.AbsentAt(p.StoppedAt), rec)
			noError(t, err)
		}
		if diff := testdiff.Diff(copyServer.Items("records"), pinnedServer.Items("records")); diff != "" {
			t.Errorf("%s: the rewritten items differ %s", path, diff)
		}
	})
}

func (p *pinnedPayouts) hasPaidLocked(downstreamKey string) bool {
	return slices.ContainsFunc(p.Paid, func(paid string) bool { return strings.HasSuffix(paid, " "+downstreamKey) })
}

func (p *pinnedPayouts) find(_ context.Context, q reconcile.Query) (id string, found bool, _ error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.hasPaidLocked(q.DownstreamKey) && !time.Now().Before(p.lagsUntil) {
		return "tr-1", true, nil
	}
	return "", false, nil
}

// lookup returns a recovery that searches the bank for both steps.
func (p *pinnedPayouts) lookup(first, second string) dedupe.Recovery {
	return reconcile.Lookup(2*time.Minute, reconcile.Step(first, p.find), reconcile.Step(second, p.find))
}

// effect returns the function of a step, which always succeeds.
func (p *pinnedPayouts) effect(op *dedupe.Operation, step string) func(context.Context, string) (string, error) {
	return func(_ context.Context, key string) (string, error) {
		p.mu.Lock()
		defer p.mu.Unlock()
		if !p.honorsKeys || !p.hasPaidLocked(key) {
			p.Paid = append(p.Paid, op.Key().ID+" "+step+" "+key)
		}
		return "tr-1", nil
	}
}

type payoutHandler = func(context.Context, *dedupe.Operation) (string, error)

func (p *pinnedPayouts) payAndBook(ctx context.Context, op *dedupe.Operation) (string, error) {
	if _, err := dedupe.Step(ctx, op, "pay", p.effect(op, "pay")); err != nil {
		return "", err
	}
	return dedupe.Step(ctx, op, "book", p.effect(op, "book"))
}

// A resumer asks for every pinned payout again, and allows much more time than any wait needs.
type resumer func(*pinnedPayouts, *testing.T, dedupe.Recovery, payoutHandler)

const resumeFor = 6 * time.Hour

// resumeEachWay runs test on a fresh copy of a file, once for a worker and once for Do.
func resumeEachWay(t *testing.T, path string, test func(*testing.T, *pinnedPayouts, resumer)) {
	t.Helper()
	for name, resume := range map[string]resumer{
		"worker": (*pinnedPayouts).resumeWithWorker, "Do": (*pinnedPayouts).resumeWithDo,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { test(t, openPayouts(t, path), resume) })
		})
	}
}

func payoutKey(id string) dedupe.Key { return dedupe.Key{Operation: "payout", ID: id} }

func payoutBody(id string) []byte { return fmt.Appendf(nil, `{"id":%q}`, id) }

func (p *pinnedPayouts) resumeWithDo(t *testing.T, recovery dedupe.Recovery, handle payoutHandler) {
	t.Helper()
	cfg := dedupe.Config{ReconcileGroup: "payouts", Logger: slog.New(slog.DiscardHandler)}
	client, err := dedupe.NewClient(p.records, cfg)
	noError(t, err)
	for end := time.Now().Add(resumeFor); time.Now().Before(end); time.Sleep(10 * time.Minute) {
		for id := range p.History { // Any failure shows up in the record.
			_, _ = dedupe.Do(t.Context(), client, payoutKey(id), payoutBody(id), recovery, handle)
		}
	}
}

func (p *pinnedPayouts) resumeWithWorker(t *testing.T, recovery dedupe.Recovery, handle payoutHandler) {
	t.Helper()
	q := memqueue.New(memqueue.Config{})
	for id := range p.History {
		m := memqueue.Message{Attributes: map[string]string{"Idempotency-Key": id}, Body: payoutBody(id)}
		if strings.Contains(id, "ordered") {
			m.Group = id
		}
		q.Send(m)
	}
	ctx, stop := context.WithTimeout(t.Context(), resumeFor)
	defer stop()
	noError(t, consumer.Run(ctx, consumer.Config{
		Operation: "payout", Source: q.Source(), Store: p.records, Recovery: recovery,
		Dedupe: dedupe.Config{ReconcileGroup: "payouts"}, Logger: slog.New(slog.DiscardHandler),
		Handler: consumer.JSON(func(ctx context.Context, op *dedupe.Operation, _ struct{ ID string }) (string, error) {
			return handle(ctx, op)
		}),
		Observe: func(context.Context, consumer.Event) {
			if q.Len() == 0 {
				stop()
			}
		},
	}))
}

const paidOnce = "completed [pay book]"

// wantOutcomes checks each payout's state and the steps that took effect, as in "completed [pay book]", and that its
// history still begins with the pinned entries.
func (p *pinnedPayouts) wantOutcomes(t *testing.T, want map[string]string) {
	t.Helper()
	if len(want) != len(p.History) {
		t.Errorf("got %d pinned payouts, want %d", len(p.History), len(want))
	}
	for id, old := range p.History {
		rec, err := p.records.Load(t.Context(), payoutKey(id))
		noError(t, err)
		if got := fmt.Sprint(rec.State, " ", p.stepsPaid(id)); got != want[id] {
			t.Errorf("%s: got %s (%s), want %s", id, got, rec.Reason, want[id])
		}
		if diff := testdiff.Diff(rec.History[:min(len(old), len(rec.History))], old); len(old) > 0 && diff != "" {
			t.Errorf("%s: the history does not begin with the %d pinned entries %s", id, len(old), diff)
		}
	}
}

func (p *pinnedPayouts) stepsPaid(id string) (steps []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, paid := range p.Paid {
		if fields := strings.Fields(paid); fields[0] == id {
			steps = append(steps, fields[1])
		}
	}
	return steps
}
