package reconcile_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store/memstore"
)

// A deployingBank's calls end with unknown outcomes while it is down. Its client gives each step ten seconds.
type deployingBank struct {
	t        *testing.T
	client   *dedupe.Client
	recovery dedupe.Recovery
	search   reconcile.LookupFunc
	isDown   bool

	payments, calls int
	searches        atomic.Int64
}

func withDeployingBank(t *testing.T, test func(*deployingBank)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		b := &deployingBank{t: t, search: failLookup}
		b.recovery = reconcile.Lookup(2*time.Minute, b.find)
		var err error
		b.client, err = dedupe.NewClient(memstore.New(),
			dedupe.Config{ReconcileGroup: "api", Logger: slog.New(slog.DiscardHandler)})
		basetest.Must(t, err)
		test(b)
	})
}

func (b *deployingBank) find(ctx context.Context, q reconcile.Query) (id string, found bool, err error) {
	b.searches.Add(1)
	return b.search(ctx, q)
}

func (b *deployingBank) do(ctx context.Context, n int) (dedupe.State, error) {
	key := dedupe.Key{Operation: "pay", ID: fmt.Sprint(n)}
	_, doErr := dedupe.Do(ctx, b.client, key, []byte("null"), b.recovery,
		func(ctx context.Context, op *dedupe.Operation) (string, error) {
			ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
			defer cancel()
			return dedupe.Step(ctx, op, "pay", func(context.Context, string) (string, error) {
				b.calls++
				return "id", map[bool]error{true: errBankDown}[b.isDown]
			})
		})
	status, err := dedupe.StatusOf[string](b.t.Context(), b.client, key)
	basetest.Must(b.t, err)
	return status.State, doErr
}

// pay makes n new payments, and returns the last one's state and error.
func (b *deployingBank) pay(n int) (state dedupe.State, err error) {
	for range n {
		b.payments++
		state, err = b.do(b.t.Context(), b.payments)
	}
	return state, err
}

func (b *deployingBank) goDown() {
	b.isDown = true
	_, _ = b.pay(2)
}

func notFound(context.Context, reconcile.Query) (string, bool, error) { return "", false, nil }

func TestPaymentIsWithheldFromAnOutageAndSentAfterIt(t *testing.T) {
	t.Parallel()
	withDeployingBank(t, func(b *deployingBank) {
		_, _ = b.pay(20)
		b.goDown()
		basetest.WantEqual(t, "searches before the second unknown outcome", b.searches.Load(), 0)
		state, err := b.pay(20)
		basetest.WantEqual(t, "state", state, dedupe.StateRetryable)
		basetest.WantEqual(t, "says why", strings.Contains(err.Error(), "was not sent"), true)
		basetest.WantEqual(t, "calls", b.calls, 22)

		b.isDown, b.search = false, notFound
		state, _ = b.do(b.t.Context(), b.payments)
		basetest.WantEqual(t, "state after the outage", state, dedupe.StateCompleted)
		_, _ = b.pay(20)
		basetest.WantEqual(t, "searches", b.searches.Load(), 21)
	})
}

func TestOnlyAFailedSearchWithholdsAPayment(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		search reconcile.LookupFunc
		isSent bool
	}{
		"not found": {notFound, true},
		"a panic":   {func(context.Context, reconcile.Query) (string, bool, error) { panic("bug") }, true},
		"a payment that was never sent is found": {
			func(context.Context, reconcile.Query) (string, bool, error) { return "other", true, nil }, true,
		},
		"a permanent error": {func(context.Context, reconcile.Query) (string, bool, error) {
			return "", false, dedupe.Permanent(errors.New("bad request"))
		}, false},
		"a timeout": {hangLookup, false},
		"it ignores its context": {func(context.Context, reconcile.Query) (string, bool, error) {
			time.Sleep(time.Minute)
			return "", false, nil
		}, false},
	} {
		withDeployingBank(t, func(b *deployingBank) {
			b.goDown()
			b.isDown, b.search = false, c.search
			start := time.Now()
			state, _ := b.pay(1)
			want := map[bool]dedupe.State{true: dedupe.StateCompleted, false: dedupe.StateRetryable}[c.isSent]
			basetest.WantEqual(t, name+": state", state, want)
			basetest.WantEqual(t, name+": left the step most of its time", time.Since(start) < 3*time.Second, true)
			time.Sleep(time.Minute)
		})
	}
}

func TestSearchesThatIgnoreTheirContextDoNotPileUp(t *testing.T) {
	t.Parallel()
	withDeployingBank(t, func(b *deployingBank) {
		b.goDown()
		b.search = func(_ context.Context, q reconcile.Query) (string, bool, error) {
			return hangLookup(b.t.Context(), q)
		}
		_, _ = b.pay(200)
		basetest.WantEqual(t, "searches", b.searches.Load(), 64)
	})
}

func TestLoopSearchesOnlyUntilAnItemSucceeds(t *testing.T) {
	t.Parallel()
	withDeployingBank(t, func(b *deployingBank) {
		b.recovery = reconcile.Lookup(2*time.Minute, reconcile.Step("pay", b.find))
		b.goDown()
		b.search = notFound
		key := dedupe.Key{Operation: "pay", ID: "loop"}
		pay := func(context.Context, string) (string, error) { return "id", nil }
		_, err := dedupe.Do(b.t.Context(), b.client, key, []byte("null"), b.recovery,
			func(ctx context.Context, op *dedupe.Operation) (id string, err error) {
				for _, step := range []string{"pay/ann", "pay/bob", "pay/cy"} {
					id, err = dedupe.Step(ctx, op, step, pay)
				}
				return id, err
			})
		basetest.Must(t, err)
		basetest.WantEqual(t, "searches", b.searches.Load(), 1)
	})
}

func TestPaymentIsNotSentIfItsAttemptEndsDuringTheSearch(t *testing.T) {
	t.Parallel()
	withDeployingBank(t, func(b *deployingBank) {
		b.goDown()
		ctx, shutDown := context.WithCancel(b.t.Context())
		b.search = func(context.Context, reconcile.Query) (string, bool, error) {
			shutDown()
			return "", false, nil
		}
		state, _ := b.do(ctx, 100)
		basetest.WantEqual(t, "state", state, dedupe.StateRetryable)
		basetest.WantEqual(t, "calls", b.calls, 2)
	})
}

func TestResendIsNotSentIfItsSearchFindsTheEarlierRequest(t *testing.T) {
	t.Parallel()
	withDeployingBank(t, func(b *deployingBank) {
		b.isDown = true
		_, _ = b.pay(1)
		b.isDown = false
		_, _ = b.pay(1)
		time.Sleep(64 * time.Minute)
		b.goDown()
		b.searches.Store(0)
		b.search = func(context.Context, reconcile.Query) (string, bool, error) {
			return "id", b.searches.Load() > 1, nil // It shows up just after the lookup that allows its resend.
		}
		calls := b.calls
		state, _ := b.do(b.t.Context(), 1)
		basetest.WantEqual(t, "state", state, dedupe.StateUnknown)
		time.Sleep(firstLookupAfter + time.Second)
		state, _ = b.do(b.t.Context(), 1)
		basetest.WantEqual(t, "state after the next lookup", state, dedupe.StateCompleted)
		basetest.WantEqual(t, "resends", b.calls-calls, 0)
	})
}

func TestVoidNeverBlocksAKeyThatIsAboutToBeSent(t *testing.T) {
	t.Parallel()
	withDeployingBank(t, func(b *deployingBank) {
		b.recovery = reconcile.Void(2*time.Minute, b.find)
		b.goDown()
		_, _ = b.pay(5)
		basetest.WantEqual(t, "calls", b.calls, 7)
		basetest.WantEqual(t, "searches", b.searches.Load(), 0)
	})
}
