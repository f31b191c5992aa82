package engine_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
)

// entry is an application's write. It adds one to an account, and is refused if the account is closed.
type entry struct{ account string }

// books stores records and application data together. The line's faults affect its transactions too.
type books struct {
	*line

	mu       sync.Mutex
	accounts map[string]int
	closed   map[string]bool
	commits  int
	setup    error // what every transaction is refused with
}

func newBooks() *books {
	return &books{line: &line{Register: newRegister()}, accounts: map[string]int{}, closed: map[string]bool{}}
}

func (b *books) SwapWith(
	ctx context.Context, key dedupe.Key, expect store.Expect, next store.Record, with []entry,
) (store.Record, error) {
	if err := ctx.Err(); err != nil {
		return store.Record{}, err
	}
	f, slow := b.Next()
	if slow > 0 {
		time.Sleep(slow)
	}
	switch f {
	case neverArrives:
		return store.Record{}, errStore
	case delayed:
		b.Mu.Lock()
		b.Late = append(b.Late, func() error {
			_, err := b.commit(key, expect, next, with)
			return err
		})
		b.Mu.Unlock()
		return store.Record{}, errStore
	}
	current, err := b.commit(key, expect, next, with)
	if f == loseAnswer {
		return store.Record{}, errStore
	}
	return current, err
}

func (b *books) commit(key dedupe.Key, expect store.Expect, next store.Record, with []entry) (store.Record, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.commits++
	if b.setup != nil {
		return store.Record{}, b.setup
	}
	if stored := b.Get(key); !expect.Met(stored) {
		return stored, store.ErrConflict
	}
	for _, w := range with {
		if b.closed[w.account] {
			return store.Record{}, fmt.Errorf("account %s: %w", w.account, store.ErrRejected)
		}
	}
	for _, w := range with {
		b.accounts[w.account]++
	}
	b.Put(next)
	return next, nil
}

func (b *books) balance(account string) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.accounts[account]
}

// booking is a transaction of the books.
type booking struct {
	books   *books
	entries []entry
}

func (b booking) Swap(
	ctx context.Context, key dedupe.Key, expect store.Expect, next store.Record,
) (store.Record, error) {
	return b.books.SwapWith(ctx, key, expect, next, b.entries)
}

func (booking) Discard(context.Context) {}

// together is the function that a store's package offers to handlers.
func together(op *dedupe.Operation, e entry) error {
	return op.CompleteWith(func(store store.Store, sofar store.Transaction) (store.Transaction, error) {
		b, ok := store.(*books)
		if !ok {
			return nil, dedupe.ErrSetup
		}
		earlier, _ := sofar.(booking)
		return booking{b, append(earlier.entries, e)}, nil
	})
}

var byTransaction = dedupe.Config{Transactional: true}

// posting is a handler that books one entry with its completion.
func posting(accounts ...string) ledgertest.Handler {
	return func(_ context.Context, op *dedupe.Operation) (dedupe.Result, error) {
		for _, a := range accounts {
			if err := together(op, entry{a}); err != nil {
				return dedupe.Result{}, err
			}
		}
		return dedupe.Result{Status: 201}, nil
	}
}

func inBooks(t *testing.T, f func(t *testing.T, b *books, l *dedupe.Ledger)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		b := newBooks()
		f(t, b, newLedger(t, b, dedupe.AtLeastOnce(), byTransaction))
	})
}

// All writes of several calls are committed with the completion, once, whatever becomes of the first answers.
func TestTogetherCommitsOnce(t *testing.T) {
	t.Parallel()
	for name, faults := range map[string][]fault{
		"no fault":           nil,
		"answer lost":        {loseAnswer},
		"lost three times":   {loseAnswer, loseAnswer, loseAnswer},
		"never arrives":      {neverArrives},
		"never, then lost":   {neverArrives, loseAnswer},
		"arrives much later": {delayed},
		"all of it":          {delayed, neverArrives, loseAnswer, neverArrives},
		"for longer than the lease": {
			neverArrives, neverArrives, neverArrives, neverArrives, neverArrives,
			neverArrives, neverArrives, neverArrives, neverArrives,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inBooks(t, func(t *testing.T, b *books, l *dedupe.Ledger) {
				op := claim(t, l, bodyA).Operation
				b.Fail(faults...)
				s := ledgertest.Run(t.Context(), op, posting("cash", "fees"))
				_ = b.Arrive()
				if s.Err != nil || s.State != store.StateCompleted || b.Get(key).State != store.StateCompleted {
					t.Errorf("got %v, %v, want completed", s.State, s.Err)
				}
				if b.balance("cash") != 1 || b.balance("fees") != 1 {
					t.Errorf("booked %d and %d times, want once each", b.balance("cash"), b.balance("fees"))
				}
				if again := claim(t, l, bodyA); again.Outcome != dedupe.OutcomeReplay {
					t.Errorf("a duplicate gets %v, want a replay", again.Outcome)
				}
			})
		})
	}
}

// After a lost response, another owner's record does not prove that nothing was committed. The run counts as lost, and
// is neither given back nor repeated.
func TestTogetherLostToAnotherIsNoRelease(t *testing.T) {
	t.Parallel()
	inBooks(t, func(t *testing.T, b *books, l *dedupe.Ledger) {
		op := claim(t, l, bodyA).Operation
		b.Fail(loseAnswer)
		b.Before = func(store.Record) {}
		done := make(chan engine.Report)
		go func() { done <- ledgertest.Run(t.Context(), op, posting("cash")) }()
		// Between the lost answer and the next try, a person lets it run again.
		for b.Get(key).State != store.StateCompleted {
			time.Sleep(time.Millisecond)
		}
		_, err := decision.Override(t.Context(), l, b.Get(key), rules.Override{
			Action: rules.ActionAllowRetry, Operator: "ann", Reason: "test", Resend: "ann",
		})
		if err != nil {
			t.Fatal(err)
		}
		s := <-done
		if s.Outcome != dedupe.OutcomeLost || b.Get(key).State != store.StateRetryable || b.Get(key).Attempt != 0 {
			t.Errorf("got %v, record %v; want lost and the record as the operator left it", s.Outcome, b.Get(key).State)
		}
	})
}

// A worker that is taken over commits nothing: the transaction is exactly once, whatever the timing.
func TestTogetherAfterATakeover(t *testing.T) {
	t.Parallel()
	inBooks(t, func(t *testing.T, b *books, l *dedupe.Ledger) {
		late := claim(t, l, bodyA).Operation
		time.Sleep(2 * time.Minute)
		s := ledgertest.Run(t.Context(), claim(t, l, bodyA).Operation, posting("cash"))
		if s.State != store.StateCompleted || s.Record.MayHaveEffect {
			t.Fatalf("got %v, want completed", s.State)
		}
		first := ledgertest.Run(t.Context(), late, posting("cash"))
		if first.State == store.StateCompleted || b.balance("cash") != 1 {
			t.Errorf("the late worker: %v, booked %d times", first.State, b.balance("cash"))
		}
	})
}

// Attempts of a transaction leave no doubt, so that a later Permanent is the truth.
func TestTogetherLeavesNoDoubt(t *testing.T) {
	t.Parallel()
	for _, transactional := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			b := newBooks()
			l := newLedger(t, b, dedupe.AtLeastOnce(), dedupe.Config{Transactional: transactional})
			claim(t, l, bodyA)
			time.Sleep(2 * time.Minute)
			s := ledgertest.Run(t.Context(), claim(t, l, bodyA).Operation,
				func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
					return dedupe.Result{}, dedupe.Permanent(errors.New("declined"))
				})
			want := map[bool]store.State{true: store.StateFailed, false: store.StateRetryable}[transactional]
			if s.State != want {
				t.Errorf("transactional %v: got %v, want %v", transactional, s.State, want)
			}
		})
	}
}

func TestTogetherNeedsAStoreThatCan(t *testing.T) {
	t.Parallel()
	try := func(l *dedupe.Ledger) (err error) {
		ledgertest.Run(t.Context(), claim(t, l, bodyA).Operation,
			func(_ context.Context, op *dedupe.Operation) (dedupe.Result, error) {
				err = together(op, entry{"cash"})
				return dedupe.Result{}, err
			})
		return err
	}
	if err := try(newLedger(t, newRegister(), dedupe.AtLeastOnce(), byTransaction)); !errors.Is(err, dedupe.ErrSetup) {
		t.Errorf("got %v, want that the store cannot", err)
	}
	l := ledgertest.Engine(newLedger(t, newBooks(), dedupe.AtLeastOnce(), byTransaction))
	if _, err := l.With(dedupe.AtMostOnce()); err == nil {
		t.Error("Transactional under AtMostOnce is accepted")
	}
}
