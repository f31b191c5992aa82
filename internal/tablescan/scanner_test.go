package tablescan_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/time/rate"

	"github.com/claimonce/claimonce/internal/std/backoff"
	"github.com/claimonce/claimonce/internal/tablescan"
	"github.com/claimonce/claimonce/store"
)

const (
	pageSize = 1000
	pageTime = 100 * time.Millisecond
)

var errThrottled = errors.New("throttled")

// fakeTable is a fake table with the same number of pages in every segment. Each page holds one record, whose ID
// identifies the page.
type fakeTable struct {
	pages int
	// respond, if set, returns the latency and error of a call. Calls are numbered from 1.
	respond func(call int, q store.Query) (time.Duration, error)

	mu                           sync.Mutex
	calls, inFlight, maxInFlight int
}

func (tb *fakeTable) list(ctx context.Context, q store.Query) (store.Page, error) {
	took, err := tb.begin(q)
	backoff.Sleep(ctx, took)
	tb.mu.Lock()
	defer tb.mu.Unlock()
	tb.inFlight--
	n, _ := strconv.Atoi(q.Cursor)
	name := fmt.Sprint(q.Segment, "/", n)
	if q.OnUnreadable != nil {
		q.OnUnreadable(name, store.ErrCorrupt)
	}
	page := store.Page{Scanned: pageSize, Records: []store.Record{{Key: store.Key{ID: name}}}}
	if n+1 < tb.pages {
		page.NextCursor = strconv.Itoa(n + 1)
	}
	return page, errors.Join(err, ctx.Err())
}

func (tb *fakeTable) begin(q store.Query) (time.Duration, error) {
	tb.mu.Lock()
	defer tb.mu.Unlock()
	tb.calls++
	tb.inFlight++
	tb.maxInFlight = max(tb.maxInFlight, tb.inFlight)
	if tb.respond == nil {
		return pageTime, nil
	}
	return tb.respond(tb.calls, q)
}

func ignore(store.Page, tablescan.ResumePosition) error { return nil }

// timeScan returns how long a scan of 32 segments takes.
func timeScan(t *testing.T, s *tablescan.Scanner) time.Duration {
	t.Helper()
	began := time.Now()
	if pos, err := s.Run(t.Context(), tablescan.ResumePosition{Segments: 32}, ignore); err != nil || !pos.Done() {
		t.Fatalf("the scan stopped at %+v: %v", pos, err)
	}
	return time.Since(began)
}

func TestResumedScansHandleEachPageOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for segments := 1; segments <= 40; segments++ {
			tb := &fakeTable{pages: 3}
			saved, _ := json.Marshal(tablescan.ResumePosition{Segments: segments, FirstSegment: segments / 2})
			var seen []string
			for run, err := 0, errThrottled; err != nil; run++ {
				var pos tablescan.ResumePosition
				if err := json.Unmarshal(saved, &pos); err != nil {
					t.Fatal(err)
				}
				s := tablescan.Scanner{List: tb.list, Parallel: run % 6}
				_, err = s.Run(t.Context(), pos, func(page store.Page, after tablescan.ResumePosition) error {
					if len(seen) == 7*(run+1) {
						return errors.New("the disk is full")
					}
					seen = append(seen, page.Records[0].Key.ID)
					saved, _ = json.Marshal(after)
					return nil
				})
			}
			distinct := slices.Compact(slices.Sorted(slices.Values(seen)))
			if want := segments * tb.pages; len(seen) != want || len(distinct) != want {
				t.Errorf("%d segments: got pages %v, want each page exactly once", segments, seen)
			}
		}
	})
}

func TestScanReachesTargetRateWithFewestReaders(t *testing.T) {
	for perSecond, readers := range map[float64]int{100: 1, 7000: 1, 35_000: 4} {
		synctest.Test(t, func(t *testing.T) {
			tb := &fakeTable{pages: 20}
			took := timeScan(t, &tablescan.Scanner{List: tb.list, Rate: perSecond, Parallel: 16})
			got := float64(tb.calls*pageSize) / took.Seconds()
			if got > 1.01*perSecond || got < 0.9*perSecond || tb.maxInFlight != readers {
				t.Errorf("got %.0f records per second with %d readers, want %.0f with %d",
					got, tb.maxInFlight, perSecond, readers)
			}
		})
	}
}

func TestSegmentsInFlightAreFarApart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := tablescan.Scanner{List: (&fakeTable{pages: 2}).list, Parallel: 4}
		_, _ = s.Run(t.Context(), tablescan.ResumePosition{Segments: 256},
			func(_ store.Page, pos tablescan.ResumePosition) error {
				for a := range pos.Cursors {
					for b := range pos.Cursors {
						if a < b && b-a < 8 {
							t.Fatalf("segments %d and %d are close together but were scanned concurrently", a, b)
						}
					}
				}
				return nil
			})
	})
}

func TestOccasionalRetriesAreCheapAndReportUnreadableItemsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tb := &fakeTable{pages: 100}
		healthy := timeScan(t, &tablescan.Scanner{List: tb.list, Parallel: 8})
		tb.respond = func(call int, _ store.Query) (time.Duration, error) {
			if call%500 == 0 {
				return pageTime, errThrottled
			}
			return pageTime, nil
		}
		unreadable := 0
		q := store.Query{OnUnreadable: func(string, error) { unreadable++ }}
		took := timeScan(t, &tablescan.Scanner{List: tb.list, Query: q, Parallel: 8, Retries: 1})
		if took > healthy*3/2 || unreadable != 32*tb.pages || tb.maxInFlight != 8 {
			t.Errorf("took %v (%v without errors) with %d readers, and reported %d unreadable items",
				took, healthy, tb.maxInFlight, unreadable)
		}
	})
}

// The table serves one page per second. A throttled request either fails, or succeeds slowly as if the SDK had retried.
func TestScanSlowsDownToAvoidThrottling(t *testing.T) {
	for _, symptom := range []error{errThrottled, nil} {
		for _, perSecond := range []float64{0, 5000} {
			synctest.Test(t, func(t *testing.T) {
				capacity, throttled := rate.NewLimiter(1, 5), 0
				tb := &fakeTable{pages: 30, respond: func(int, store.Query) (time.Duration, error) {
					if capacity.Allow() {
						return pageTime, nil
					}
					throttled++
					return time.Second, symptom
				}}
				took := timeScan(t, &tablescan.Scanner{List: tb.list, Rate: perSecond, Parallel: 8, Retries: 9})
				if throttled > tb.calls/20 || took > 2*time.Duration(tb.calls)*time.Second {
					t.Errorf("rate %v, error %v: %d of %d pages were throttled in %v",
						perSecond, symptom, throttled, tb.calls, took)
				}
			})
		}
	}
}

func TestConsistentlySlowStoreIsScannedByOneReaderWithoutPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tb := &fakeTable{pages: 5, respond: func(int, store.Query) (time.Duration, error) { return time.Second, nil }}
		took := timeScan(t, &tablescan.Scanner{List: tb.list, Parallel: 8})
		if took != time.Duration(tb.calls)*time.Second || tb.maxInFlight != 1 {
			t.Errorf("%d pages took %v with %d readers", tb.calls, took, tb.maxInFlight)
		}
	})
}

func TestScanRecoversIfSlowingDownDoesNotHelp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tb := &fakeTable{pages: 50, respond: func(call int, _ store.Query) (time.Duration, error) {
			return min(time.Duration(call)*pageTime, time.Second), nil
		}}
		took := timeScan(t, &tablescan.Scanner{List: tb.list, Parallel: 8})
		if took > 2*time.Duration(tb.calls)*time.Second {
			t.Errorf("%d pages with a latency of one second took %v", tb.calls, took)
		}
	})
}

func TestFailingSegmentStopsTheScanAndCanBeSkipped(t *testing.T) {
	for cause, wantTries := range map[error]int{errThrottled: 3, store.ErrMisconfigured: 1} {
		synctest.Test(t, func(t *testing.T) {
			tries := 0
			tb := &fakeTable{pages: 2, respond: func(_ int, q store.Query) (time.Duration, error) {
				if q.Segment != 3 {
					return pageTime, nil
				}
				tries++
				return pageTime, cause
			}}
			s := tablescan.Scanner{List: tb.list, Retries: 2}
			pos, err := s.Run(t.Context(), tablescan.ResumePosition{Segments: 5}, ignore)
			failed, ok := errors.AsType[*tablescan.PageError](err)
			if !ok || !errors.Is(err, cause) || tries != wantTries {
				t.Fatalf("got %v after %d tries, want %v after %d", err, tries, cause, wantTries)
			}
			pos, err = s.Run(t.Context(), pos.SkipSegment(failed.Segment), ignore)
			if err != nil || pos.Scanned != 4*2*pageSize {
				t.Errorf("got %+v and %v, want the other four segments scanned", pos, err)
			}
		})
	}
}

func TestStorePanicIsReturnedAsError(t *testing.T) {
	s := tablescan.Scanner{List: func(context.Context, store.Query) (store.Page, error) { panic("broken") }}
	if pos, err := s.Run(t.Context(), tablescan.ResumePosition{Segments: 1}, ignore); err == nil || pos.Done() {
		t.Errorf("got %+v and %v, want an error", pos, err)
	}
}
