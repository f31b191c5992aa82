package dedupe_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
)

// besideAWinner gives a ledger in which another call runs its handler for a while.
func besideAWinner(t *testing.T, runs time.Duration, werr error) *dedupe.Ledger {
	t.Helper()
	l := newLedger(t, newRegister(), byMode["rerun"], dedupe.Config{})
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	ctx := context.WithoutCancel(t.Context())
	wg.Go(func() {
		_, err := ledgertest.Do(ctx, l, key, hundred, func(context.Context, *dedupe.Operation) (receipt, error) {
			time.Sleep(runs)
			return receipt{"winner"}, werr
		})
		if !errors.Is(err, werr) {
			t.Errorf("the winner: got %v, want %v", err, werr)
		}
	})
	synctest.Wait()
	return l
}

func TestLoserWaitsForTheWinnersResult(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := besideAWinner(t, 990*time.Millisecond, nil)
		reply, err := ledgertest.Do(t.Context(), l, key, hundred, neverRun(t), dedupe.Wait(0))
		if err != nil || !reply.Replayed || reply.Value.ID != "winner" {
			t.Errorf("got %+v, %v; want the winner's result", reply, err)
		}
	})
}

// An attempt that had no effect leaves the operation to whoever waits.
func TestLoserThatWaitsRunsWhatWasRetryable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := besideAWinner(t, 500*time.Millisecond, dedupe.NotCommitted(errors.New("busy")))
		reply, err := ledgertest.Do(t.Context(), l, key, hundred, give(receipt{"loser"}, nil), dedupe.Wait(0))
		if err != nil || reply.Replayed || reply.Value.ID != "loser" {
			t.Errorf("got %+v, %v; want a run of its own", reply, err)
		}
	})
}

func TestLoserNeverWaitsForLongerThanItSaid(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		opts []dedupe.Option
		want time.Duration
	}{
		"not asked to":  {nil, 0},
		"no time left":  {[]dedupe.Option{dedupe.Wait(-1)}, 0},
		"default":       {[]dedupe.Option{dedupe.Wait(0)}, time.Second},
		"longer":        {[]dedupe.Option{dedupe.Wait(20 * time.Second)}, 20 * time.Second},
		"context ended": {[]dedupe.Option{dedupe.Wait(time.Minute)}, 30 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				l := besideAWinner(t, time.Hour, nil)
				ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
				defer cancel()
				start := time.Now()
				_, err := ledgertest.Do(ctx, l, key, hundred, neverRun(t), c.opts...)
				if took := time.Since(start); !errors.Is(err, dedupe.ErrInProgress) || took != c.want {
					t.Errorf("got %v after %v, want %v after %v", err, took, dedupe.ErrInProgress, c.want)
				}
			})
		})
	}
}
