package tablescan_test

import (
	"cmp"
	"context"
	"errors"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/time/rate"

	"github.com/claimonce/claimonce/internal/std/backoff"
	"github.com/claimonce/claimonce/internal/tablescan"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store"
)

// sizedTable is a fake table of a given size whose records are spread evenly over any number of segments.
type sizedTable struct {
	size    store.TableSize
	sizeErr error
	fail    func() bool // if set, decides whether a call fails
}

type describer struct {
	store.Store

	caps store.Capabilities
}

func (d describer) Describe() store.Capabilities { return d.caps }

func (s sizedTable) Store() store.Store {
	size := func(context.Context) (store.TableSize, error) {
		if s.sizeErr != nil {
			return store.TableSize{}, s.sizeErr
		}
		return s.size, nil
	}
	return describer{caps: store.Capabilities{Size: size}}
}

func (s sizedTable) List(ctx context.Context, q store.Query) (store.Page, error) {
	if !backoff.Sleep(ctx, pageTime) || s.fail != nil && s.fail() {
		return store.Page{}, errThrottled
	}
	perPage := int((1 << 20) / cmp.Or(s.size.Bytes/s.size.Records, 1<<10))
	done, _ := strconv.Atoi(q.Cursor)
	left := int(s.size.Records)/q.TotalSegments - done
	if left <= perPage {
		return store.Page{Scanned: left}, nil
	}
	return store.Page{Scanned: perPage, NextCursor: strconv.Itoa(done + perPage)}, nil
}

// runScan runs an operator scan of tb and returns its first progress report and its duration.
func runScan(t *testing.T, tb sizedTable) (first tablescan.Progress, took time.Duration, _ error) {
	t.Helper()
	var once sync.Once
	opts := tablescan.Options{Progress: func(p tablescan.Progress) { once.Do(func() { first = p }) }}
	began := time.Now()
	err := tablescan.NewOperatorScan(t.Context(), tb, opts).Run(t.Context(), ignore)
	return first, time.Since(began), err
}

func TestOperatorScanDurationMatchesEstimate(t *testing.T) {
	basetest.SkipIfShort(t)
	for size, want := range map[store.TableSize]time.Duration{
		{Records: 500e6, Bytes: 500e6 * 424, OnDemand: true}:  90 * time.Minute,
		{Records: 3e6, Bytes: 3e6 * 424, OnDemand: true}:      2 * time.Minute,
		{Records: 1e5, Bytes: 1e5 * 80 << 10, OnDemand: true}: 100 * time.Second, // at 10,000 read units
		{Records: 3e6, Bytes: 3e6 * 424, ReadCapacity: 9000}:  10 * time.Minute,
		{Records: 3e6}: 10 * time.Minute,
	} {
		synctest.Test(t, func(t *testing.T) {
			first, took, err := runScan(t, sizedTable{size: size})
			if err != nil || (took-want).Abs() > want/20 || (first.TimeLeft-want).Abs() > time.Second {
				t.Errorf("%+v: estimated %v and took %v with error %v; want %v", size, first.TimeLeft, took, err, want)
			}
		})
	}
}

// A provisioned table responds quickly until its burst capacity is used up, and then throttles the workers as well as
// the scan.
func TestOperatorScanLeavesProvisionedCapacityForWorkers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const capacity, workers, pageUnits = 200, 90, 128
		units := rate.NewLimiter(capacity, 300*capacity)
		go func() {
			for backoff.Sleep(t.Context(), time.Second) {
				if !units.AllowN(time.Now(), workers) {
					t.Error("a worker was throttled")
					return
				}
			}
		}()
		_, _, err := runScan(t, sizedTable{
			size: store.TableSize{Records: 3e6, Bytes: 3e6 << 10, ReadCapacity: capacity},
			fail: func() bool { return units.ReserveN(time.Now(), pageUnits).Delay() > 0 },
		})
		if err != nil {
			t.Error(err)
		}
	})
}

func TestOperatorScanRetriesForTenMinutesOnceStarted(t *testing.T) {
	for _, c := range []struct {
		from, to, endsBy time.Duration
		want             error
	}{
		{0, time.Hour, 5 * time.Second, errThrottled},
		{time.Minute, 10 * time.Minute, 30 * time.Minute, nil},
		{time.Minute, time.Hour, 13 * time.Minute, errThrottled},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			_, took, err := runScan(t, sizedTable{
				size: store.TableSize{Records: 3e6, Bytes: 3e6 << 10, OnDemand: true},
				fail: func() bool { return time.Since(began) >= c.from && time.Since(began) < c.to },
			})
			if !errors.Is(err, c.want) || took > c.endsBy {
				t.Errorf("an outage from %v to %v: got %v after %v", c.from, c.to, err, took)
			}
		})
	}
}

func TestOperatorScanWarnsAndContinuesIfTableSizeIsUnavailable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, took, err := runScan(t, sizedTable{size: store.TableSize{Records: 300_000}, sizeErr: errThrottled})
		if err != nil || !errors.Is(first.Err, errThrottled) || took.Round(time.Second) != time.Minute {
			t.Errorf("got progress %+v and error %v after %v; want a warning and a one-minute scan", first, err, took)
		}
	})
}
