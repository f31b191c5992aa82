package dynamo_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/awstest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/dynamo"
)

// A crowd is a store whose callers meet: while few calls are held, all others wait and then leave together.
type crowd struct {
	rig

	store *dynamo.Store
}

func inCrowd(t *testing.T, cfg dynamo.Config, f func(t *testing.T, c crowd)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		cfg.GroupCommit = true
		s, err := newStore(t, r.client, r.table, cfg)
		if err != nil {
			t.Fatal(err)
		}
		f(t, crowd{r, s})
	})
}

// claimOf is a claim of the i-th operation.
func claimOf(t *testing.T, i int) dedupe.Record {
	t.Helper()
	rec := sample(t, "claimed")
	rec.Key.ID, rec.Revision, rec.Owner = fmt.Sprint("k", i), fmt.Sprint("claim-", i), fmt.Sprint("owner-", i)
	return rec
}

// few calls under way hold nobody up; what comes after them waits.
const few = 4

// meet runs n callers that wait for few calls, which are then let go. Those are not counted.
func (c crowd) meet(t *testing.T, n int, do func(i int)) {
	t.Helper()
	hold := make(chan struct{})
	c.server.Inject(awstest.Fault{
		Operation: "PutItem", Times: few, Before: func(context.Context, awstest.Call) { <-hold },
	})
	var wg sync.WaitGroup
	for i := range few {
		wg.Go(func() {
			rec := claimOf(t, 0)
			rec.Key.ID = fmt.Sprint("held ", i, time.Now())
			if _, err := c.store.Swap(t.Context(), rec.Key, dedupe.AbsentAt(noon), rec); err != nil {
				t.Errorf("a call that was held: %v", err)
			}
		})
	}
	synctest.Wait()
	for i := range n {
		wg.Go(func() { do(i) })
		synctest.Wait() // their order is that of the statements
	}
	c.server.ResetCalls()
	close(hold)
	wg.Wait()
}

// claims has n callers claim n operations, and wants each to succeed, or to meet its own first try.
func (c crowd) claims(t *testing.T, n int) {
	t.Helper()
	c.meet(t, n, func(i int) {
		rec := claimOf(t, i)
		current, err := c.store.Swap(t.Context(), rec.Key, dedupe.AbsentAt(noon), rec)
		if err != nil && current.Revision != rec.Revision {
			t.Errorf("claim %d: got %v, %v", i, current.Revision, err)
		}
	})
	for i := range n {
		c.wantStored(t, claimOf(t, i).Key, claimOf(t, i))
	}
}

// made compares the calls with those wanted, the reads of tests left out.
func (c crowd) made(t *testing.T, want string) {
	t.Helper()
	var ops []string
	for _, call := range c.server.Calls() {
		if call.Operation != "GetItem" {
			ops = append(ops, call.Operation)
		}
	}
	if got := strings.Join(ops, " "); got != want {
		t.Errorf("got calls %q, want %q", got, want)
	}
}

func TestGroupCommitPutsWhatWaitsIntoOneCall(t *testing.T) {
	t.Parallel()
	inCrowd(t, dynamo.Config{}, func(t *testing.T, c crowd) {
		c.claims(t, 20)
		c.made(t, "BatchExecuteStatement")
	})
	inCrowd(t, dynamo.Config{}, func(t *testing.T, c crowd) {
		c.claims(t, 1)
		c.made(t, "PutItem")
	})
}

// One call has 25 statements at most; they leave although another call is under way.
func TestGroupCommitLeavesWhenACallIsFull(t *testing.T) {
	t.Parallel()
	inCrowd(t, dynamo.Config{}, func(t *testing.T, c crowd) {
		var full atomic.Int32 // two calls may be under way
		c.server.Inject(awstest.Fault{
			Operation: "BatchExecuteStatement",
			Before: func(_ context.Context, call awstest.Call) {
				if n := strings.Count(string(call.Body), "INSERT INTO"); n == 25 {
					full.Add(1)
				} else if n != 10 {
					t.Errorf("a call has %d statements", n)
				}
			},
		})
		c.claims(t, 60)
		if full.Load() != 2 {
			t.Errorf("%d calls were full, want 2", full.Load())
		}
	})
}

func TestGroupCommitWhoseAnswerIsLostMeetsItself(t *testing.T) {
	t.Parallel()
	inCrowd(t, dynamo.Config{}, func(t *testing.T, c crowd) {
		l := newLedger(t, c.store, dedupe.Config{})
		ops := make([]*dedupe.Operation, 10)
		key := func(i int) dedupe.Key { return dedupe.Key{Tenant: "acme", Operation: "refund", ID: fmt.Sprint("k", i)} }
		c.server.Inject(awstest.DropAnswer("BatchExecuteStatement").Once())
		c.meet(t, len(ops), func(i int) { ops[i] = want(t, l, key(i), `{}`, dedupe.OutcomeClaimed).Operation })
		c.made(t, "BatchExecuteStatement BatchExecuteStatement BatchGetItem")
		c.server.Inject(awstest.DropAnswer("BatchExecuteStatement").Once())
		c.meet(t, len(ops), func(i int) {
			set := run(t, ops[i], dedupe.Result{Body: []byte(key(i).ID)}, nil)
			if set.State != dedupe.StateCompleted || set.Outcome != dedupe.OutcomeApplied {
				t.Errorf("operation %d settled as %v, %v", i, set.State, set.Err)
			}
		})
		c.made(t, "BatchExecuteStatement BatchExecuteStatement") // a refused UPDATE brings the item
		for i := range ops {
			a := want(t, l, key(i), `{}`, dedupe.OutcomeReplay)
			if string(a.Record.Result.Body) != key(i).ID || a.Record.Attempt != 1 {
				t.Errorf("operation %d has the result %q after %d attempts", i, a.Record.Result.Body, a.Record.Attempt)
			}
		}
	})
}

func TestGroupCommitRepeatsWhatFailedAlone(t *testing.T) {
	t.Parallel()
	for _, code := range []string{
		"ThrottlingError", "ProvisionedThroughputExceeded", "RequestLimitExceeded",
		"TransactionConflict", "InternalServerError", "ValidationError",
	} {
		inCrowd(t, dynamo.Config{}, func(t *testing.T, c crowd) {
			c.server.Inject(awstest.FailStatements(code, 1, 3).Once())
			c.claims(t, 5)
			c.made(t, "BatchExecuteStatement PutItem PutItem")
		})
	}
	inCrowd(t, dynamo.Config{}, func(t *testing.T, c crowd) { // one caller's fault is not that of the others
		c.server.Inject(awstest.FailBefore("BatchExecuteStatement", 400, "ValidationException").Once())
		c.claims(t, 3)
		c.made(t, "BatchExecuteStatement PutItem PutItem PutItem")
	})
}

// Losers learn by one read what is there; what has expired is replaced by the conditional put, which alone can do that.
func TestGroupCommitReadsForAllLosersAtOnce(t *testing.T) {
	t.Parallel()
	for _, cfg := range []dynamo.Config{{}, {ReadFirst: true}} {
		inCrowd(t, cfg, func(t *testing.T, c crowd) {
			rival := func(i int) dedupe.Record {
				rec := sample(t, "completed")
				rec.Key, rec.Revision = claimOf(t, i).Key, fmt.Sprint("rival-", i)
				return rec
			}
			for i := range 4 {
				c.put(t, dedupe.AbsentAt(noon), rival(i))
			}
			expired := rival(3).ExpiresAt
			c.meet(t, 6, func(i int) {
				at := noon
				if i == 3 {
					at = expired
				}
				rec := claimOf(t, i)
				current, err := c.store.Swap(t.Context(), rec.Key, dedupe.AbsentAt(at), rec)
				lost := i < 3
				if errors.Is(err, dedupe.ErrConflict) != lost || lost && current.Revision != rival(i).Revision {
					t.Errorf("claim %d: got %q, %v", i, current.Revision, err)
				}
			})
			if !cfg.ReadFirst {
				c.made(t, "BatchExecuteStatement BatchGetItem PutItem")
			}
			for i := range 6 {
				if i < 3 {
					c.wantStored(t, rival(i).Key, rival(i))
				} else {
					c.wantStored(t, claimOf(t, i).Key, claimOf(t, i))
				}
			}
		})
	}
}

// DynamoDB refuses a whole batch that has two statements for one item.
func TestGroupCommitSendsOneWriteOfAKeyAtATime(t *testing.T) {
	t.Parallel()
	inCrowd(t, dynamo.Config{}, func(t *testing.T, c crowd) {
		won := make([]bool, 10) // of five keys: more than few
		c.meet(t, len(won), func(i int) {
			rec := claimOf(t, i)
			rec.Key = claimOf(t, i/2).Key
			current, err := c.store.Swap(t.Context(), rec.Key, dedupe.AbsentAt(noon), rec)
			won[i] = err == nil
			if err != nil && (!errors.Is(err, dedupe.ErrConflict) || current.Revision != fmt.Sprint("claim-", i-1)) {
				t.Errorf("claim %d: got %q, %v, want a conflict with the one before", i, current.Revision, err)
			}
		})
		if got := fmt.Sprint(won); got != "[true false true false true false true false true false]" {
			t.Errorf("won: %s", got)
		}
		c.made(t, "BatchExecuteStatement BatchExecuteStatement BatchGetItem")
	})
}

// Handlers that do little else than write get done what they would without, however many they are: were each to wait
// for the former call, it would be half.
func TestGroupCommitKeepsTheThroughput(t *testing.T) {
	t.Parallel()
	const writes, takes = 40, 5 * time.Millisecond
	for workers, calls := range map[int]int{
		1: writes, 2: 2 * writes, few: few * writes, 8: 8 * writes / 2, 40: 40 * writes / 4,
	} {
		inCrowd(t, dynamo.Config{}, func(t *testing.T, c crowd) {
			c.server.Inject(awstest.Delay("", 0, takes))
			started := time.Now()
			var wg sync.WaitGroup
			for w := range workers {
				wg.Go(func() {
					for i := range writes {
						rec := claimOf(t, w*writes+i)
						if _, err := c.store.Swap(t.Context(), rec.Key, dedupe.AbsentAt(noon), rec); err != nil {
							t.Error(err)
						}
					}
				})
			}
			wg.Wait()
			took, alone := time.Since(started), writes*takes
			if slack := alone / 2; took > alone+slack || workers <= few && took != alone {
				t.Errorf("%d handlers: took %v, alone it takes %v", workers, took, alone)
			}
			if n := c.server.Count(""); n > calls {
				t.Errorf("%d handlers: %d calls, want at most %d", workers, n, calls)
			}
		})
	}
}
