package crash

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/fakebank"
	"github.com/claimonce/claimonce/tests/bench/task"
)

// A retryingQueue is both the queue and the contender. It searches before it pays, and retries a failure once.
type retryingQueue struct {
	Queue

	bank       *fakebank.Client
	retryAfter time.Duration // 0 drops a refund that fails

	mu     sync.Mutex
	queued map[string]bool
}

func (q *retryingQueue) Send(ctx context.Context, r task.Refund) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.queued[r.Charge] = true
	go func() {
		if q.pay(ctx, r.Charge) != nil && q.retryAfter > 0 {
			time.Sleep(q.retryAfter)
			_ = q.pay(ctx, r.Charge) // Only the provider's statement matters.
		}
		q.mu.Lock()
		defer q.mu.Unlock()
		delete(q.queued, r.Charge)
	}()
	return nil
}

func (q *retryingQueue) pay(ctx context.Context, charge string) error {
	found, err := q.bank.Find(ctx, charge)
	if err == nil && len(found) == 0 {
		_, err = q.bank.Pay(ctx, fakebank.Payment{Key: charge, Reference: charge})
	}
	return err
}

func (q *retryingQueue) Backlog(context.Context) (queued, deadLetters []string, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return slices.Collect(maps.Keys(q.queued)), nil, nil
}

func (*retryingQueue) NeedsAttention(context.Context, string) (bool, error) { return false, nil }

func playOutageInMemory(t *testing.T, kind OutageKind, retryAfter time.Duration) OutageResult {
	t.Helper()
	q := &retryingQueue{retryAfter: retryAfter, queued: map[string]bool{}}
	r, err := SlowTrial{Provider: LaggingSearch, Queue: q}.newOutageRun(kind)
	if err != nil {
		t.Fatal(err)
	}
	q.bank = fakebank.NewClient("http://bank", task.CallTimeout, handlerTransport{r.bank})
	if err := r.sendSteadyTraffic(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := r.drainAndStopWorkers(t.Context()); err != nil {
		t.Fatal(err)
	}
	result, err := r.outageResult(TrialEndState{})
	if err != nil {
		t.Fatal(err)
	}
	return result
}

func TestOutageTrialCountsPaymentsAndTimeToSettle(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		kind                      OutageKind
		retryAfter                time.Duration
		failed, once, twice, lost int
	}{
		{DownBriefly, maxLatency, 4, 700, 0, 0},
		{DownForLong, 11 * time.Minute, 4, 1840, 0, 0},
		{BusyAndFrozen, maxLatency, 120, 700, 60, 0},
		{BusyAndFrozen, time.Minute + aftermathTime, 120, 760, 0, 0},
		{QuietAndFrozen, maxLatency, 4, 24, 2, 0},
		{BusyAndHealthy, maxLatency, 120, 760, 0, 0},
		{BusyAndHealthy, 0, 120, 700, 0, 60},
	} {
		synctest.Test(t, func(t *testing.T) {
			got := playOutageInMemory(t, c.kind, c.retryAfter)
			total := got.Counts.Total
			counts := [...]int{got.Failed, total(PaidOnce), total(PaidTwice), total(Lost)}
			if want := [...]int{c.failed, c.once, c.twice, c.lost}; counts != want {
				t.Errorf("%v, retry after %v: got %v failed, paid once, paid twice and lost, want %v",
					c.kind, c.retryAfter, counts, want)
			}
			if (got.Settled - c.retryAfter).Abs() > 2*paymentTime {
				t.Errorf("%v: settled after %v, want about %v", c.kind, got.Settled, c.retryAfter)
			}
		})
	}
}

func TestTimeToPayCoversOnlyRefundsSentDuringTheOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const want = maxLatency + paymentTime
		got := playOutageInMemory(t, DownBriefly, maxLatency).TimeToPay
		if got != (DurationSummary{Median: want, Mean: want, Longest: want}) {
			t.Errorf("got %+v, want %v for each", got, want)
		}
	})
}

func TestTimeToPayEndsAtTheFirstPayment(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		// Half of the refunds are paid at once and again by the retry, and the others only by the retry.
		const halfway = maxLatency/2 + paymentTime
		got := playOutageInMemory(t, BusyAndFrozen, maxLatency).TimeToPay
		if want := (DurationSummary{Median: halfway, Mean: halfway, Longest: maxLatency + paymentTime}); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
	})
}

func TestRequestInProgressIsPaidButFailsWhenTheWholeAPIGoesDown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := openSlowBank(t, LaggingSearch)
		b.outage.start, b.outage.kind = time.Now().Add(paymentTime/2), DownBriefly
		client := fakebank.NewClient("http://bank", task.CallTimeout, handlerTransport{b})
		for _, c := range []struct {
			charge string
			want   int
		}{{"in progress", 1}, {"too late", 0}} {
			_, err := client.Pay(t.Context(), fakebank.Payment{Key: c.charge, Reference: c.charge})
			if got := b.payments.PaymentCount(c.charge); got != c.want || !errors.Is(err, fakebank.ErrDown) {
				t.Errorf("%s: got %d payments and error %v, want %d and a 503", c.charge, got, err, c.want)
			}
		}
		if _, err := client.Find(t.Context(), "in progress"); !errors.Is(err, fakebank.ErrDown) {
			t.Errorf("searching: got error %v, want a 503", err)
		}
	})
}
