package engine_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
)

// entry is an application write that increments an account's balance. It is rejected if the account is closed.
type entry struct{ account string }

// accountDB stores both records and application data. Faults injected into the embedded store also affect its
// transactions.
type accountDB struct {
	*faultyStore

	mu        sync.Mutex
	accounts  map[string]int
	closed    map[string]bool
	commits   int
	misconfig error // if non-nil, every transaction fails with this error
}

func newAccountDB() *accountDB {
	return &accountDB{
		faultyStore: &faultyStore{MapStore: newMapStore()}, accounts: map[string]int{}, closed: map[string]bool{},
	}
}

func (b *accountDB) SwapWith(
	ctx context.Context, key dedupe.Key, expect store.Precondition, next store.Record, with []entry,
) (store.Record, error) {
	if err := ctx.Err(); err != nil {
		return store.Record{}, err
	}
	f, slow := b.NextFault()
	if slow > 0 {
		time.Sleep(slow)
	}
	switch f {
	case loseRequest:
		return store.Record{}, errStore
	case delayed:
		b.Mu.Lock()
		b.DelayedWrites = append(b.DelayedWrites, func() error {
			_, err := b.commit(key, expect, next, with)
			return err
		})
		b.Mu.Unlock()
		return store.Record{}, errStore
	}
	current, err := b.commit(key, expect, next, with)
	if f == loseResponse {
		return store.Record{}, errStore
	}
	return current, err
}

func (b *accountDB) commit(
	key dedupe.Key, expect store.Precondition, next store.Record, with []entry,
) (store.Record, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.commits++
	if b.misconfig != nil {
		return store.Record{}, b.misconfig
	}
	if stored := b.Get(key); !expect.MetBy(stored) {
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

func (b *accountDB) balance(account string) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.accounts[account]
}

// accountTx implements store.Transaction for accountDB.
type accountTx struct {
	db      *accountDB
	entries []entry
}

func (b accountTx) CompareAndSwap(
	ctx context.Context, key dedupe.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	return b.db.SwapWith(ctx, key, expect, next, b.entries)
}

func (accountTx) Discard(context.Context) {}

// addToTx adds e to the transaction that completes op. It mimics the helper that a store package provides to handlers.
func addToTx(op *dedupe.Operation, e entry) error {
	return op.CompleteWith(func(store store.Store, sofar store.Transaction) (store.Transaction, error) {
		b, ok := store.(*accountDB)
		if !ok {
			return nil, dedupe.ErrMisconfigured
		}
		earlier, _ := sofar.(accountTx)
		return accountTx{b, append(earlier.entries, e)}, nil
	})
}

var txConfig = dedupe.Config{Transactional: true}

// credit returns a handler that credits each account in the transaction that completes the operation.
func credit(accounts ...string) dedupetest.Handler {
	return func(_ context.Context, op *dedupe.Operation) (dedupe.Result, error) {
		for _, a := range accounts {
			if err := addToTx(op, entry{a}); err != nil {
				return dedupe.Result{}, err
			}
		}
		return dedupe.Result{Status: 201}, nil
	}
}

func withAccountDB(t *testing.T, f func(t *testing.T, b *accountDB, client *dedupe.Client)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		b := newAccountDB()
		f(t, b, newClient(t, b, dedupe.AtLeastOnce(), txConfig))
	})
}

// The writes from multiple CompleteWith calls commit exactly once, together with the completion, even if requests or
// responses are lost or delayed.
func TestTxCommitsOnce(t *testing.T) {
	t.Parallel()
	for name, faults := range map[string][]fault{
		"no fault":                         nil,
		"response lost":                    {loseResponse},
		"response lost three times":        {loseResponse, loseResponse, loseResponse},
		"request lost":                     {loseRequest},
		"request lost, then response lost": {loseRequest, loseResponse},
		"request delayed":                  {delayed},
		"mixed faults":                     {delayed, loseRequest, loseResponse, loseRequest},
		"requests lost repeatedly": {
			loseRequest, loseRequest, loseRequest, loseRequest, loseRequest,
			loseRequest, loseRequest, loseRequest, loseRequest,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withAccountDB(t, func(t *testing.T, b *accountDB, client *dedupe.Client) {
				op := claim(t, client, bodyA).Operation
				b.FailNext(faults...)
				s := dedupetest.RunHandler(t.Context(), op, credit("cash", "fees"))
				_ = b.ApplyDelayedWrites()
				if s.Err != nil || s.State != store.StateCompleted || b.Get(key).State != store.StateCompleted {
					t.Errorf("got %v, %v, want completed", s.State, s.Err)
				}
				if b.balance("cash") != 1 || b.balance("fees") != 1 {
					t.Errorf("got balances %d and %d, want 1 each", b.balance("cash"), b.balance("fees"))
				}
				if again := claim(t, client, bodyA); again.Outcome != outcome.Skipped {
					t.Errorf("got %v for a duplicate, want a replay", again.Outcome)
				}
			})
		})
	}
}

// If the commit response is lost and the record then has a different owner, the transaction may still have committed.
// The run is reported as lost, and the engine neither releases the claim nor repeats the transaction.
func TestTxDoesNotReleaseClaimAfterOwnerChanges(t *testing.T) {
	t.Parallel()
	withAccountDB(t, func(t *testing.T, b *accountDB, client *dedupe.Client) {
		op := claim(t, client, bodyA).Operation
		b.FailNext(loseResponse)
		b.BeforeWrite = func(store.Record) {}
		done := make(chan engine.RunResult)
		go func() { done <- dedupetest.RunHandler(t.Context(), op, credit("cash")) }()
		// Change the record's owner before the engine retries, as if an operator had corrected the result.
		for b.Get(key).State != store.StateCompleted {
			time.Sleep(time.Millisecond)
		}
		corrected := b.Get(key)
		corrected.Lease.Owner = "ann"
		corrected.Revision = "corrected"
		b.Put(corrected)
		s := <-done
		if s.Outcome != outcome.Lost || b.Get(key).Revision != corrected.Revision {
			t.Errorf("got %v, record %v; want lost and the record as the operator left it", s.Outcome, b.Get(key).State)
		}
	})
}

// A worker whose claim was taken over cannot commit, so the transaction is applied exactly once regardless of timing.
func TestTxDoesNotCommitAfterTakeover(t *testing.T) {
	t.Parallel()
	withAccountDB(t, func(t *testing.T, b *accountDB, client *dedupe.Client) {
		late := claim(t, client, bodyA).Operation
		time.Sleep(2 * time.Minute)
		s := dedupetest.RunHandler(t.Context(), claim(t, client, bodyA).Operation, credit("cash"))
		if s.State != store.StateCompleted || s.Record.MayHaveUnrecordedEffect() {
			t.Fatalf("got %v, want completed", s.State)
		}
		first := dedupetest.RunHandler(t.Context(), late, credit("cash"))
		if first.State == store.StateCompleted || b.balance("cash") != 1 {
			t.Errorf("late worker: got %v and balance %d, want no second commit", first.State, b.balance("cash"))
		}
	})
}

// An interrupted transactional attempt cannot have taken effect, so a later Permanent error can safely fail the
// operation.
func TestInterruptedTxDoesNotMakeOutcomeUnknown(t *testing.T) {
	t.Parallel()
	for _, transactional := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			b := newAccountDB()
			client := newClient(t, b, dedupe.AtLeastOnce(), dedupe.Config{Transactional: transactional})
			claim(t, client, bodyA)
			time.Sleep(2 * time.Minute)
			s := dedupetest.RunHandler(t.Context(), claim(t, client, bodyA).Operation,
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

func TestTransactionalRejectsAStepBeforeItsEffect(t *testing.T) {
	t.Parallel()
	client := newClient(t, newAccountDB(), dedupe.AtLeastOnce(), txConfig)
	s := dedupetest.RunHandler(t.Context(), claim(t, client, bodyA).Operation,
		func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
			_, err := dedupe.Step(ctx, op, "pay", func(context.Context, string) (string, error) {
				t.Error("the step ran")
				return "paid", nil
			})
			if !errors.Is(err, dedupe.ErrMisconfigured) {
				t.Errorf("got %v, want %v", err, dedupe.ErrMisconfigured)
			}
			return dedupe.Result{}, addToTx(op, entry{"cash"}) // Ignoring err must not complete the operation.
		})
	if s.State != store.StateRetryable {
		t.Errorf("got %v, want retryable", s.State)
	}
}

func TestTxRequiresCompatibleStoreAndRecovery(t *testing.T) {
	t.Parallel()
	try := func(client *dedupe.Client) (err error) {
		dedupetest.RunHandler(t.Context(), claim(t, client, bodyA).Operation,
			func(_ context.Context, op *dedupe.Operation) (dedupe.Result, error) {
				err = addToTx(op, entry{"cash"})
				return dedupe.Result{}, err
			})
		return err
	}
	if err := try(newClient(t, newMapStore(), dedupe.AtLeastOnce(), txConfig)); !errors.Is(err,
		dedupe.ErrMisconfigured) {
		t.Errorf("got %v, want ErrMisconfigured for a store without transactions", err)
	}
	eng := dedupetest.EngineOf(newClient(t, newAccountDB(), dedupe.AtLeastOnce(), txConfig))
	if _, err := eng.WithRecovery(engine.RecoveryPolicyOf(dedupe.AtMostOnce())); err == nil {
		t.Error("Transactional with AtMostOnce was accepted, want an error")
	}
}

// A configuration error is retried for one lease duration, because a table may be created just after the workers start.
func TestTxIsRetriedUntilConfigurationIsFixed(t *testing.T) {
	t.Parallel()
	withAccountDB(t, func(t *testing.T, b *accountDB, client *dedupe.Client) {
		op := claim(t, client, bodyA).Operation
		b.misconfig = dedupe.ErrMisconfigured
		done := make(chan engine.RunResult)
		go func() { done <- dedupetest.RunHandler(t.Context(), op, credit("cash")) }()
		time.Sleep(50 * time.Second)
		b.mu.Lock()
		b.misconfig = nil
		b.mu.Unlock()
		if s := <-done; s.State != store.StateCompleted || b.balance("cash") != 1 {
			t.Errorf("got %v, %v, balance %d; want completed once the table exists",
				s.State, s.Err, b.balance("cash"))
		}
	})
}

// A missing application table must not block handlers forever. After one lease duration, the transaction is treated as
// rejected, provided that the record itself can be written.
func TestTxIsRejectedIfConfigurationErrorPersists(t *testing.T) {
	t.Parallel()
	withAccountDB(t, func(t *testing.T, b *accountDB, client *dedupe.Client) {
		b.misconfig = fmt.Errorf("no table: %w", dedupe.ErrMisconfigured)
		var observed []error
		began := time.Now()
		op := claim(t, client, bodyA).Operation
		s := dedupetest.RunHandlerWithOptions(t.Context(), op, credit("cash"),
			engine.FinishOptions{OnWriteError: func(err error) { observed = append(observed, err) }})
		if s.State != store.StateRetryable || !errors.Is(s.HandlerErr, store.ErrRejected) ||
			!errors.Is(s.HandlerErr, dedupe.ErrMisconfigured) || s.Record.MayHaveUnrecordedEffect() {
			t.Errorf("got %v after event %s, %v; want retryable with ErrMisconfigured", s.State, s.Event, s.HandlerErr)
		}
		if took := time.Since(began); took < time.Minute || took > 2*time.Minute {
			t.Errorf("gave up after %v, want about one lease duration", took)
		}
		if n := len(observed); n < 2 || !errors.Is(observed[0], dedupe.ErrMisconfigured) || observed[n-1] != nil {
			t.Errorf("OnWriteError received %v, want ErrMisconfigured first and nil last", observed)
		}
	})
}

// While the store is down, the transaction's outcome is unknown, so the retries continue.
func TestTxIsRetriedThroughoutStoreOutage(t *testing.T) {
	t.Parallel()
	withAccountDB(t, func(t *testing.T, b *accountDB, client *dedupe.Client) {
		op := claim(t, client, bodyA).Operation
		b.mu.Lock()
		b.misconfig = dedupe.ErrMisconfigured
		b.mu.Unlock()
		b.SetPersistentFault(loseRequest)
		time.AfterFunc(time.Hour, func() {
			b.mu.Lock()
			b.misconfig = nil
			b.mu.Unlock()
			b.SetPersistentFault(noFault)
		})
		s := dedupetest.RunHandler(t.Context(), op, credit("cash"))
		if s.State != store.StateCompleted || b.balance("cash") != 1 {
			t.Errorf("got %v, %v, balance %d; want completed after the outage", s.State, s.Err, b.balance("cash"))
		}
	})
}

// recordingTx is a transaction that records which of its methods are called.
type recordingTx struct {
	store store.Store
	err   error
	calls string
}

func (tx *recordingTx) join(store store.Store, _ store.Transaction) (store.Transaction, error) {
	tx.store = store
	return tx, nil
}

func (tx *recordingTx) CompareAndSwap(
	ctx context.Context, k dedupe.Key, e store.Precondition, next store.Record,
) (store.Record, error) {
	tx.calls += "swap "
	if tx.err != nil {
		return store.Record{}, tx.err
	}
	return tx.store.CompareAndSwap(ctx, k, e, next)
}

func (tx *recordingTx) Discard(context.Context) { tx.calls += "discard" }

func TestTxIsDiscardedOnceRegardlessOfOutcome(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		then                func()
		handlerErr, swapErr error
		want                string
	}{
		"success":   {want: "swap discard"},
		"rejected":  {swapErr: store.ErrRejected, want: "swap discard"},
		"error":     {handlerErr: io.EOF, want: "discard"},
		"permanent": {handlerErr: dedupe.Permanent(io.EOF), want: "discard"},
		"panic":     {then: func() { panic("bug") }, want: "discard"},
		"Goexit":    {then: runtime.Goexit, want: "discard"},
	} {
		withAccountDB(t, func(t *testing.T, _ *accountDB, client *dedupe.Client) {
			tx, op := &recordingTx{err: c.swapErr}, claim(t, client, bodyA).Operation
			dedupetest.RunHandler(t.Context(), op, func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
				err := op.CompleteInTx(tx.join)
				if c.then != nil {
					c.then()
				}
				return dedupe.Result{}, cmp.Or(err, c.handlerErr)
			})
			time.Sleep(time.Hour)
			if tx.calls != c.want {
				t.Errorf("%s: got the calls %q, want %q", name, tx.calls, c.want)
			}
			if op.CompleteInTx(tx.join) == nil {
				t.Errorf("%s: CompleteInTx succeeded after the run, which would leak the transaction", name)
			}
		})
	}
}
