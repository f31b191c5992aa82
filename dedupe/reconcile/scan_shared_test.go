package reconcile_test

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

const segments = 256

// forbiddenTenant is a tenant whose records appear in List results but cannot be loaded by any process.
const forbiddenTenant = "other"

// A fleet simulates several processes that reconcile the same table.
type fleet struct {
	t     *testing.T
	table *memstore.Store

	pages        atomic.Int64 // scan pages read
	readings     atomic.Int64 // polls of the attention list
	loads, saves atomic.Int64 // checkpoint reads and writes

	mu   sync.Mutex
	read []int // segment numbers, in the order they were read
}

// A process is one member of a fleet. It wraps the shared table to count calls and inject failures.
type process struct {
	store.Store

	f           *fleet
	reconcilers []*reconcile.Reconciler
	group       *reconcile.Reconciler
	events      eventLog

	// Optional settings. Set them before calling serving.
	reconcileGroup string
	cfg            reconcile.Config
	sender         store.Sender
	lookup         reconcile.LookupFunc

	noList, noScan, noLoad, noSave atomic.Bool
	scans, denials                 atomic.Int64
}

func inFleet(t *testing.T, test func(t *testing.T, f *fleet)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, &fleet{t: t, table: memstore.New()}) })
}

func (f *fleet) process() *process { return &process{Store: f.table, f: f} }

func (p *process) Describe() store.Capabilities { return store.Capabilities{List: p.List} }

func (p *process) Load(ctx context.Context, key dedupe.Key) (store.Record, error) {
	if strings.HasPrefix(key.ID, engine.CheckpointFingerprint) {
		if p.noLoad.Load() {
			return store.Record{}, errDown
		}
		p.f.loads.Add(1)
	}
	if key.Tenant == forbiddenTenant {
		p.denials.Add(1)
		return store.Record{}, errDown
	}
	return p.Store.Load(ctx, key)
}

func (p *process) CompareAndSwap(
	ctx context.Context, key dedupe.Key, e store.Precondition, next store.Record,
) (store.Record, error) {
	if engine.IsReconcilerCheckpoint(next) {
		if p.noSave.Load() {
			return store.Record{}, errDown
		}
		p.f.saves.Add(1)
	}
	return p.Store.CompareAndSwap(ctx, key, e, next)
}

func (p *process) List(ctx context.Context, q store.Query) (store.Page, error) {
	if q.Attention && p.noList.Load() {
		return store.Page{}, errDown
	}
	if q.Attention && q.Cursor == "" {
		p.f.readings.Add(1)
	}
	if !q.Attention && !q.AwaitingRelay {
		if p.noScan.Load() {
			return store.Page{}, errDown
		}
		p.scans.Add(1)
		p.f.pages.Add(1)
		p.f.mu.Lock()
		p.f.read = append(p.f.read, q.Segment)
		p.f.mu.Unlock()
	}
	return p.f.table.List(ctx, q)
}

// serving creates a reconciler for each operation and joins them into p.group. Unless p.lookup is set, every lookup
// finds the payment.
func (p *process) serving(operations ...string) *process {
	t := p.f.t
	t.Helper()
	find := p.lookup
	if find == nil {
		find = func(context.Context, reconcile.Query) (string, bool, error) { return "found", true, nil }
	}
	p.cfg.Observe = p.events.observe
	client, err := dedupe.NewClient(p, dedupe.Config{
		ReconcileGroup: cmp.Or(p.reconcileGroup, reconcileGroup), Sender: p.sender,
		Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, operation := range operations {
		r, err := reconcile.New(client, operation, reconcile.Lookup(maxLatency, reconcile.Step(step, find)), p.cfg)
		if err != nil {
			t.Fatal(err)
		}
		p.reconcilers = append(p.reconcilers, r)
	}
	p.group, err = reconcile.Join(p.reconcilers...)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// start runs the process until stop is called or the test ends.
func (p *process) start() (stop func()) {
	ctx, cancel := context.WithCancel(p.f.t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = p.group.Run(ctx) })
	stop = func() {
		cancel()
		running.Wait()
	}
	p.f.t.Cleanup(stop)
	return stop
}

// abandon creates n records that only a scan can find, as if their workers had crashed during a step and their messages
// had been lost.
func (f *fleet) abandon(source, operation string, n int) (keys []dedupe.Key) {
	f.t.Helper()
	now := time.Now().UTC().Truncate(time.Millisecond).Add(-time.Hour)
	for i := range n {
		key := dedupe.Key{Operation: operation, ID: fmt.Sprintf("%x-%d-%d", source, now.Unix(), i)}
		_, err := f.table.CompareAndSwap(f.t.Context(), key, store.AbsentAt(now), store.Record{
			Schema: store.SchemaVersion, Key: key, Revision: "r", Fingerprint: "v1:same", State: store.StateInProgress,
			Steps: []store.Step{{Name: step, StartedAt: now}}, CreatedAt: now,
			Lease:    store.Lease{Owner: "gone", HeartbeatAt: now, ClaimedAt: now, LockedUntil: now},
			Recovery: store.Recovery{ReconcileGroup: source, Mode: store.RerunUnlessStarted},
			Retry:    store.Retry{Attempt: 1, FirstAttemptAt: now},
		})
		if err != nil {
			f.t.Fatal(err)
		}
		keys = append(keys, key)
	}
	return keys
}

func (f *fleet) wantResolved(keys []dedupe.Key) {
	f.t.Helper()
	open := 0
	for _, key := range keys {
		if rec, err := f.table.Load(f.t.Context(), key); err != nil || !rec.Partial() {
			open++
		}
	}
	if open > 0 {
		f.t.Errorf("%d of %d records are unresolved for operation %s, want 0", open, len(keys), keys[0].Operation)
	}
}

func TestOneScanServesAllOperationsAndProcesses(t *testing.T) {
	t.Parallel()
	inFleet(t, func(t *testing.T, f *fleet) {
		operations := strings.Split("abcdefghij", "")
		for range 4 {
			f.process().serving(operations...).start()
			operations = append(operations[1:], operations[0]) // The order of the operations must not matter.
		}
		time.Sleep(time.Hour)
		pages, loads, saves := f.pages.Load(), f.loads.Load(), f.saves.Load()
		time.Sleep(time.Hour)
		pages, loads, saves = f.pages.Load()-pages, f.loads.Load()-loads, f.saves.Load()-saves
		if pages < segments || pages > segments+1 || loads > 61+3*31 || saves > 61 {
			t.Errorf("got %d pages, %d reads and %d writes in an hour, want 256, 150 and 60", pages, loads, saves)
		}
		var keys []dedupe.Key
		for _, operation := range operations {
			keys = append(keys, f.abandon(reconcileGroup, operation, 10)...)
		}
		time.Sleep(61 * time.Minute)
		f.wantResolved(keys)
	})
}

func TestDifferentlyConfiguredProcessesScanIndependently(t *testing.T) {
	t.Parallel()
	sender := outbox.SendFunc(func(context.Context, store.OutboxBatch) error { return nil })
	for name, other := range map[string]func(*process) *process{
		"different operation": func(p *process) *process { return p.serving("a", "c") },
		"extra operation":     func(p *process) *process { return p.serving("a", "b", "c") },
		"different group": func(p *process) *process {
			p.reconcileGroup = "another shop"
			return p.serving("a", "b")
		},
		"with a sender": func(p *process) *process { p.sender = sender; return p.serving("a", "b") },
		"different ScanInterval": func(p *process) *process {
			p.cfg.ScanInterval = time.Hour / 2
			return p.serving("a", "b")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inFleet(t, func(t *testing.T, f *fleet) {
				one, two := f.process().serving("a", "b"), other(f.process())
				one.start()
				two.start()
				time.Sleep(61 * time.Minute)
				if a, b := one.scans.Load(), two.scans.Load(); a < segments || b < segments {
					t.Errorf("got %d and %d pages, want a full scan by each process", a, b)
				}
			})
		})
	}
}

func TestRunOnceScansWholeTableForEachReconcileGroup(t *testing.T) {
	t.Parallel()
	inFleet(t, func(t *testing.T, f *fleet) {
		for _, shop := range []string{"one", "two"} {
			p := f.process()
			p.reconcileGroup = shop
			keys := append(f.abandon(shop, "a", 5), f.abandon(shop, "b", 5)...)
			if err := p.serving("a", "b").group.RunOnce(t.Context()); err != nil || p.scans.Load() != segments {
				t.Errorf("got %d pages and %v, want one scan", p.scans.Load(), err)
			}
			f.wantResolved(keys)
		}
	})
}

func TestScanResumesFromCheckpointAfterRestart(t *testing.T) {
	t.Parallel()
	inFleet(t, func(t *testing.T, f *fleet) {
		for range 6 {
			stop := f.process().serving("a").start()
			time.Sleep(11 * time.Minute)
			stop()
		}
		for i, segment := range f.read {
			if first := slices.Index(f.read, segment); first != i%segments {
				t.Fatalf("got segment %d in reads %d and %d, want it once in each scan", segment, first, i)
			}
		}
		if len(f.read) < segments {
			t.Errorf("got %d pages, want a full scan", len(f.read))
		}
	})
}

func TestAnotherProcessTakesOverTheScan(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(p *process, stop func()){
		"after a crash": func(p *process, stop func()) {
			p.noSave.Store(true)
			stop()
		},
		"from a process that cannot scan": func(p *process, _ func()) { p.noScan.Store(true) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inFleet(t, func(_ *testing.T, f *fleet) {
				holder := f.process().serving("a")
				stop := holder.start()
				time.Sleep(30 * time.Minute)
				f.process().serving("a").start()
				time.Sleep(30 * time.Minute)
				fault(holder, stop)
				time.Sleep(20 * time.Minute)
				keys := f.abandon(reconcileGroup, "a", 100)
				time.Sleep(62 * time.Minute)
				f.wantResolved(keys)
			})
		})
	}
}

func TestScanCompletesDespiteRepeatedCrashes(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	inFleet(t, func(_ *testing.T, f *fleet) {
		keys := f.abandon(reconcileGroup, "a", 100)
		for range 200 {
			p := f.process().serving("a")
			stop := p.start()
			time.Sleep(3 * time.Minute)
			p.noSave.Store(true)
			stop()
		}
		f.wantResolved(keys)
	})
}

func TestProcessThatCannotUseTheCheckpointScansAlone(t *testing.T) {
	t.Parallel()
	for _, reads := range []bool{false, true} {
		inFleet(t, func(t *testing.T, f *fleet) {
			stop := f.process().serving("a").start() // Its checkpoint must not hold back the next process.
			time.Sleep(time.Minute)
			stop()
			keys, p := f.abandon(reconcileGroup, "a", 100), f.process().serving("a")
			p.noLoad.Store(!reads)
			p.noSave.Store(true)
			p.start()
			time.Sleep(61 * time.Minute)
			f.wantResolved(keys)
			if p.events.countOf(reconcile.KindError) == 0 {
				t.Error("the checkpoint failure was not reported")
			}
		})
	}
}

// If scan results were not shared, a process that no longer runs the scan would report its last count forever and
// trigger a staleness alert.
func TestEveryProcessKnowsTheResultOfTheLastScan(t *testing.T) {
	t.Parallel()
	inFleet(t, func(t *testing.T, f *fleet) {
		f.abandon(reconcileGroup, "b", 3)
		all := []*process{f.process().serving("a", "b"), f.process().serving("a", "b")}
		for _, p := range all {
			p.start()
		}
		for _, want := range []int{3, 0} {
			time.Sleep(75 * time.Minute)
			for _, p := range all {
				a, b := p.reconcilers[0].Backlog(), p.reconcilers[1].Backlog()
				if a.ScannedAt.IsZero() || a.ExpiredLeases != 0 || b.ExpiredLeases != want {
					t.Errorf("got %+v and %+v, want 0 and %d records with expired leases", a, b, want)
				}
			}
		}
	})
}

func TestSlowProviderDoesNotDelayOtherOperations(t *testing.T) {
	t.Parallel()
	inFleet(t, func(_ *testing.T, f *fleet) {
		f.abandon(reconcileGroup, "slow", 2000)
		keys, p := f.abandon(reconcileGroup, "quick", 50), f.process()
		p.lookup = func(ctx context.Context, q reconcile.Query) (string, bool, error) {
			if q.OperationKey.Operation == "slow" {
				<-ctx.Done()
			}
			return "found", true, ctx.Err()
		}
		p.serving("slow", "quick").start()
		time.Sleep(61 * time.Minute)
		f.wantResolved(keys)
	})
}

func TestListOmitsCheckpoints(t *testing.T) {
	t.Parallel()
	inFleet(t, func(t *testing.T, f *fleet) {
		f.process().serving("a").start()
		time.Sleep(time.Minute)
		got, err := dedupetest.EngineOf(newClient(t, f.table, withoutLookups)).List(t.Context(),
			store.Query{Full: true})
		if err != nil || got.Scanned != 1 || len(got.Records) != 0 {
			t.Errorf("got %+v and %v, want one record read and none listed", got, err)
		}
	})
}

func TestJoinRejectsIncompatibleReconcilers(t *testing.T) {
	t.Parallel()
	table := memstore.New()
	reconciler := func(table store.Store, operation string, rate int) *reconcile.Reconciler {
		r, err := reconcile.New(newClient(t, table, withoutLookups), operation, withoutLookups,
			reconcile.Config{ScanRate: rate})
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	a := reconciler(table, "a", 0)
	for want, reconcilers := range map[string][]*reconcile.Reconciler{
		"at least one":     nil,
		"none may be nil":  {a, nil},
		"two reconcilers":  {a, reconciler(table, "a", 0)},
		"different stores": {a, reconciler(memstore.New(), "b", 0)},
		"ScanRate":         {a, reconciler(table, "b", 1)},
	} {
		if _, err := reconcile.Join(reconcilers...); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
