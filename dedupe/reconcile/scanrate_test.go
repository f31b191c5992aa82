package reconcile_test

import (
	"bytes"
	"context"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/std/backoff"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

// A largeTable simulates a table of completed records, 424 bytes each. A page holds up to 1 MB and takes 100ms to read.
type largeTable struct {
	*spyStore

	size       store.TableSize
	down       atomic.Bool  // makes every scan request fail
	sizeErrors atomic.Int64 // number of upcoming Size calls that will fail

	zeroSize bool // makes Size report zero, as PostgreSQL does after losing its statistics

	mu                          sync.Mutex
	read, inFlight, maxInFlight int64
}

func newLargeTable(records int64, onDemand bool) *largeTable {
	return &largeTable{
		spyStore: &spyStore{Store: memstore.New()},
		size:     store.TableSize{Records: records, Bytes: records * 424, OnDemand: onDemand},
	}
}

func (l *largeTable) Describe() store.Capabilities {
	return store.Capabilities{List: l.List, Size: l.Size}
}

func (l *largeTable) Size(context.Context) (store.TableSize, error) {
	switch {
	case l.sizeErrors.Add(-1) >= 0:
		return store.TableSize{}, errDown
	case l.zeroSize:
		return store.TableSize{}, nil
	}
	return l.size, nil
}

func (l *largeTable) List(ctx context.Context, q store.Query) (store.Page, error) {
	if q.Attention || q.AwaitingRelay {
		return l.Store.List(ctx, q)
	}
	if l.down.Load() {
		return store.Page{}, errDown
	}
	from, _ := strconv.Atoi(q.Cursor)
	left := int(l.size.Records)/q.TotalSegments - from
	page := store.Page{Scanned: min(left, q.Limit, 1<<20/424)}
	if page.Scanned < left {
		page.NextCursor = strconv.Itoa(from + page.Scanned)
	}
	l.add(page.Scanned, 1)
	defer l.add(0, -1)
	backoff.Sleep(ctx, 100*time.Millisecond)
	return page, ctx.Err()
}

func (l *largeTable) add(read int, inFlight int64) (total int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.read += int64(read)
	l.inFlight += inFlight
	l.maxInFlight = max(l.maxInFlight, l.inFlight)
	return l.read
}

func (l *largeTable) total() int64 { return l.add(0, 0) }

func (l *largeTable) reconciler(t *testing.T, cfg reconcile.Config) *testReconciler {
	t.Helper()
	return newTestReconciler(t, newClient(t, l, withoutLookups), withoutLookups,
		config{Config: cfg, Logger: slog.New(slog.DiscardHandler)})
}

// A deployment sets up a reconciler in a simulated environment. Each call to tick advances time by five minutes and
// returns the backlog.
type deployment func(*testing.T, *largeTable, reconcile.Config) (tick func() reconcile.Backlog)

func inContainer(t *testing.T, s *largeTable, cfg reconcile.Config) func() reconcile.Backlog {
	t.Helper()
	r := s.reconciler(t, cfg)
	t.Cleanup(startReconciler(t, r))
	return func() reconcile.Backlog {
		time.Sleep(5 * time.Minute)
		return r.Backlog()
	}
}

// onLambda simulates a scheduled Lambda function with a cold start on every invocation. It uses the Terraform module's
// schedule and timeout, minus the time that the Lambda adapter reserves.
func onLambda(t *testing.T, s *largeTable, cfg reconcile.Config) func() reconcile.Backlog {
	t.Helper()
	return func() reconcile.Backlog {
		next, r := time.After(5*time.Minute), s.reconciler(t, cfg)
		ctx, cancel := context.WithTimeout(t.Context(), 23*time.Second)
		defer cancel()
		if _, err := r.RunOnce(ctx); (err != nil) != s.down.Load() {
			t.Errorf("got %v, want an error only while the table is down", err)
		}
		<-next
		return r.Backlog()
	}
}

func inEachDeployment(t *testing.T, test func(*testing.T, deployment)) {
	t.Helper()
	basetest.SkipIfShort(t)
	for name, deploy := range map[string]deployment{"container": inContainer, "Lambda": onLambda} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { test(t, deploy) })
		})
	}
}

func TestScanFinishesOnTimeWithoutDelayingAttentionPolls(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		records             int64
		onDemand            bool
		every, outage, want time.Duration
	}{
		"100 records a second": {records: 1_080_000, want: 3 * time.Hour},
		"fixed capacity":       {records: 15e6, want: 20 * time.Hour},
		"after an outage":      {records: 100e6, onDemand: true, outage: 5 * time.Hour, want: 20 * time.Hour},
		"a short ScanInterval": {records: 50e6, onDemand: true, every: 144 * time.Minute, want: 2 * time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inEachDeployment(t, func(t *testing.T, deploy deployment) {
				table, began := newLargeTable(c.records, c.onDemand), time.Now()
				tick := deploy(t, table, reconcile.Config{ScanInterval: c.every})
				b := tick()
				for ; b.ScannedAt.IsZero() && time.Since(began) < 2*c.want; b = tick() {
					table.down.Store(time.Since(began) < c.outage)
					if !b.Fresh() {
						t.Fatalf("got %+v after %v, want a fresh count", b, time.Since(began))
					}
				}
				if took := b.ScannedAt.Sub(began); took < c.want*9/10 || took > c.want*11/10 {
					t.Errorf("scan took %v, want about %v", took, c.want)
				}
				if read := table.total(); read < c.records-segments || read > c.records*11/10 {
					t.Errorf("got %d reads, want each of %d records once", read, c.records)
				}
			})
		})
	}
}

func TestLargeTableIsScannedOnceADay(t *testing.T) {
	t.Parallel()
	inEachDeployment(t, func(t *testing.T, deploy deployment) {
		table, began := newLargeTable(8e6, true), time.Now()
		tick := deploy(t, table, reconcile.Config{})
		readBy := func(hours float64) int64 {
			for time.Since(began).Hours() < hours {
				tick()
			}
			return table.total()
		}
		if ended, resting, next := readBy(21), readBy(23), readBy(25); resting != ended || next == ended {
			t.Errorf("got %d, %d and %d reads after 21, 23 and 25 hours, want a pause between scans",
				ended, resting, next)
		}
	})
}

func TestScanStaysWithinItsLimits(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		cfg                    reconcile.Config
		onDemand, noCheckpoint bool
		capacity, sizeErrors   int64
		rate, readers          int64
	}{
		"ScanRate":            {cfg: reconcile.Config{ScanRate: 300}, onDemand: true, rate: 300, readers: 1},
		"no checkpoint":       {noCheckpoint: true, onDemand: true, rate: 100, readers: 1},
		"a long ScanInterval": {cfg: reconcile.Config{ScanInterval: 2400 * time.Hour}, rate: 700, readers: 1},
		"fixed capacity":      {rate: 20_000, readers: 2},
		"provisioned":         {capacity: 400, rate: 1930, readers: 1},
		"after Size errors":   {capacity: 400, sizeErrors: 2, rate: 1930, readers: 2},
		"on demand":           {onDemand: true, rate: 70_000, readers: 4},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				table := newLargeTable(5e9, c.onDemand)
				table.size.ReadCapacity = c.capacity
				table.sizeErrors.Store(c.sizeErrors)
				if c.noCheckpoint {
					table.setFault(func(string) error { return errDown })
				}
				stop := startReconciler(t, table.reconciler(t, c.cfg))
				for table.total() == 0 {
					time.Sleep(time.Minute)
				}
				time.Sleep(time.Minute)
				before := table.total()
				time.Sleep(100 * time.Second)
				stop()
				rate := (table.total() - before) / 100
				if rate < c.rate*95/100 || rate > c.rate*105/100 || table.maxInFlight > c.readers {
					t.Errorf("got %d records a second from %d readers, want %d from up to %d",
						rate, table.maxInFlight, c.rate, c.readers)
				}
			})
		})
	}
}

func TestFirstScanFinishesOnTimeWhenTableSizeIsUnknown(t *testing.T) {
	t.Parallel()
	inEachDeployment(t, func(t *testing.T, deploy deployment) {
		table, began := newLargeTable(15e6, false), time.Now()
		table.zeroSize = true
		for tick := deploy(t, table, reconcile.Config{}); tick().ScannedAt.IsZero(); {
			if time.Since(began) > 22*time.Hour {
				t.Fatalf("got %d records in 22 hours, want all", table.total())
			}
		}
	})
}

func TestLateScanIsReportedHourlyAfterADay(t *testing.T) {
	t.Parallel()
	inEachDeployment(t, func(t *testing.T, deploy deployment) {
		w, began := &eventLog{}, time.Now()
		tick := deploy(t, newLargeTable(1e6, true), reconcile.Config{ScanRate: 1, Observe: w.observe})
		for time.Since(began) < 26*time.Hour+30*time.Minute {
			tick()
		}
		if got := w.snapshot(); len(got) != 3 || w.countOf(reconcile.KindScanLate) != 3 || got[0].Took < 24*time.Hour {
			t.Errorf("got %+v, want a report after 24, 25 and 26 hours", got)
		}
	})
}

func TestLargeScanLogsItsCost(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		client := newClientWith(t, newLargeTable(72e6, true), withoutLookups,
			dedupe.Config{Logger: slog.New(slog.NewTextHandler(&log, nil))})
		stop := startReconciler(t, newTestReconciler(t, client, withoutLookups, settings))
		time.Sleep(time.Minute)
		stop()
		want := "records=72000000 records_per_second=1000 duration=20h0m0s read_units=3726562"
		if !strings.Contains(log.String(), want) {
			t.Errorf("got %q, want %q", &log, want)
		}
	})
}
