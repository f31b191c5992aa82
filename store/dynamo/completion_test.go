package dynamo_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/store/memstore"
)

func TestTxCommitsTheWritesOfAllCalls(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newTxHarness(t)
		sell := func(store store.Store) error {
			_, err := dedupetest.Do(t.Context(), newDedupeClient(t, store, dedupe.Config{}), keyOf(t), []byte(`{}`),
				func(_ context.Context, op *dedupe.Operation) (string, error) {
					return "sold", errors.Join(dynamo.Tx(op, r.add("a")), dynamo.Tx(op, r.add("b")))
				})
			return err
		}
		if err := sell(memstore.New()); !errors.Is(err, store.ErrMisconfigured) {
			t.Errorf("non-DynamoDB store: got %v, want ErrMisconfigured", err)
		}
		err := sell(struct{ store.Store }{r.store})
		if !errors.Is(err, store.ErrMisconfigured) || !strings.Contains(err.Error(), "embeds *dynamo.Store") {
			t.Errorf("wrapper that embeds store.Store: got %v, want ErrMisconfigured naming the type to embed", err)
		}
		if err := sell(r.store); err != nil || r.count(t, "a") != "1" || r.count(t, "b") != "1" {
			t.Errorf("got %v and counts %q, %q, want 1 each", err, r.count(t, "a"), r.count(t, "b"))
		}
	})
}

// Several workers repeatedly update one record, each time in a transaction that also records a sale, while requests and
// responses are dropped and retries are delayed. Every revision that any worker saw in the store must have exactly one
// sale, and all other revisions must have none.
func TestApplicationWritesCommitOncePerStoredRevision(t *testing.T) {
	t.Parallel()
	for seed := range basetest.Seeds(t, 8) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newTxHarness(t)
				_, rec, _ := r.claimed(t, "completed")
				injectTxFaults(r, seed)
				var mu sync.Mutex
				sent, stored := map[string]bool{}, map[string]bool{} // keyed by revision
				var workers sync.WaitGroup
				for w := range 3 {
					workers.Go(func() {
						random := rand.New(rand.NewPCG(seed, uint64(w)))
						current := store.Record{Revision: "rev-B"}
						for i := range 12 {
							next := rec.Clone()
							next.Revision = fmt.Sprintf("rev-%d-%d", w, i)
							current = r.retrySwap(t, random, store.AtRevision(current.Revision), next)
							mu.Lock()
							sent[next.Revision], stored[current.Revision] = true, true
							mu.Unlock()
						}
					})
				}
				workers.Wait()
				for revision := range sent {
					want := "0"
					if stored[revision] {
						want = "1"
					}
					if n, fresh := r.count(t, revision), r.count(t, revision+"-new"); n != want || fresh != want {
						t.Errorf("revision %s: stored = %v, but its sale counts are %s and %s",
							revision, stored[revision], n, fresh)
					}
				}
				if len(stored) < 4 || len(stored) >= len(sent) {
					t.Errorf("%d of %d revisions were stored, want some but not all", len(stored), len(sent))
				}
			})
		})
	}
}

// injectTxFaults injects random faults into TransactWriteItems calls.
func injectTxFaults(r txHarness, seed uint64) {
	random := rand.New(rand.NewPCG(seed, 99))
	for _, f := range []awstest.Fault{
		awstest.DropResponse("TransactWriteItems"), awstest.DropRequest("TransactWriteItems"),
		awstest.FailAfter("TransactWriteItems", 500, "InternalServerError"), awstest.Throttle("TransactWriteItems"),
	} {
		f.Match = func(awstest.Call) bool { return random.IntN(5) == 0 }
		r.server.Inject(f)
	}
}

// retrySwap retries a write until it succeeds or conflicts, as the dedupe client does, and returns the stored record.
// Some retries are delayed until DynamoDB's idempotency token has expired.
func (r txHarness) retrySwap(
	t *testing.T, random *rand.Rand, expect store.Precondition, next store.Record,
) (current store.Record) {
	t.Helper()
	writes := []types.TransactWriteItem{r.add(next.Revision), r.insert(next.Revision + "-new")}
	for range 100 {
		current, err := r.store.CompareAndSwapWith(t.Context(), next.Key, expect, next, writes)
		switch {
		case err == nil || errors.Is(err, store.ErrConflict):
			return current
		case errors.Is(err, store.ErrRejected) || errors.Is(err, store.ErrMisconfigured):
			t.Errorf("%s: %v", next.Revision, err)
		}
		advance(time.Duration(random.IntN(100)) * time.Millisecond)
		if random.IntN(4) == 0 {
			advance(11 * time.Minute)
		}
	}
	t.Errorf("%s: the write's outcome is still unknown after 100 attempts", next.Revision)
	return current
}
