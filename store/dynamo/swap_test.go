package dynamo_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/testkit/testdiff"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// When a response is lost, the SDK's retry conflicts with the first attempt. The store reports the conflict along with
// the stored record, so the caller can recognize its own revision.
func TestRetryAfterLostResponseConflictsWithOwnRevision(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		rec := sample(t, "claimed")
		h.server.Inject(awstest.DropResponse("PutItem").Once())
		current, err := h.store.CompareAndSwap(t.Context(), rec.Key, store.AbsentAt(noon), rec)
		if !errors.Is(err, store.ErrConflict) || current.Revision != rec.Revision {
			t.Errorf("got %q, %v, want a conflict with revision %q", current.Revision, err, rec.Revision)
		}
	})
}

// Reported elsewhere: an expiry stored in milliseconds was read as 50,000 years in the future.
// https://github.com/gchq/sleeper/issues/450
func TestStoredExpiryIsTheWindowInSeconds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		client, key := newDedupeClient(t, h.store, dedupe.Config{Window: 24 * time.Hour}), keyOf(t)
		advance(300 * time.Millisecond)
		run(t, engine.WrapOpaque[dedupe.Operation](wantClaim(t, client, key, `{}`, outcome.Claimed).Operation),
			store.Result{}, nil)
		at := h.load(t, key).ExpiresAt
		least, most := time.Now().Add(24*time.Hour),
			time.Now().Add(24*time.Hour+dedupetest.EngineOf(client).Rules().MaxClockSkew+time.Second)
		if at.Before(least) || at.After(most) {
			t.Errorf("expires at %v, want between %v and %v", at, least, most)
		}
		raw, err := json.Marshal(wireValue(t, h.item(t, key.StoreID())["expires_at"]))
		if got, want := string(raw), fmt.Sprintf(`{"N":"%d"}`, at.Unix()); err != nil || got != want {
			t.Errorf("the item has expires_at %s, %v, want %s", got, err, want)
		}
	})
}

// Reported elsewhere: an eventually consistent read missed a new record.
// https://github.com/govuk-one-login/authentication-api/pull/5565
func TestStaleReadsNeverHideTheWinner(t *testing.T) {
	t.Parallel()
	for name, brings := range map[string]bool{"error includes the item": true, "error omits the item": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				h := newHarness(t)
				h.server.SetReadLag(500 * time.Millisecond)
				records := store.Store(h.store)
				if !brings {
					records = h.withoutConflictItems(t)
				}
				client, key := newDedupeClient(t, records, dedupe.Config{}), keyOf(t)
				op := wantClaim(t, client, key, `{}`, outcome.Claimed).Operation
				advance(10 * time.Millisecond)
				wantClaim(t, client, key, `{}`, outcome.InProgress)
				run(t, engine.WrapOpaque[dedupe.Operation](op), store.Result{Body: make([]byte, 3000)}, nil)
				wantClaim(t, client, key, `{}`, outcome.Skipped)
				rec, err := engine.FromClient(client).Load(t.Context(), key)
				if err != nil || rec.State != store.StateCompleted {
					t.Errorf("Load returned %v, %v, want completed", rec.State, err)
				}
			})
		})
	}
}

func TestThrottledOperationsRunExactlyOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		client := newDedupeClient(t, h.store, dedupe.Config{})
		var calls int
		var mu sync.Mutex
		f := awstest.Throttle("PutItem")
		f.Match = func(awstest.Call) bool {
			mu.Lock()
			defer mu.Unlock()
			calls++
			return calls%40 < 12 // enough consecutive failures to exhaust a claim's retries and its cleanup
		}
		remove := h.server.Inject(f)
		ids := map[string]bool{}
		for i := range 10_000 {
			ids[store.Key{Tenant: "acme", Operation: "refund", ID: fmt.Sprint("k-", i)}.StoreID()] = true
		}
		if len(ids) != 10_000 {
			t.Errorf("10,000 operations share %d partition keys", len(ids))
		}
		const operations = 200
		runs, rejected := map[string]int{}, 0
		for i := range operations {
			key := store.Key{Tenant: "acme", Operation: "refund", ID: fmt.Sprint("k-", i)}
			for tries := 0; runs[key.ID] == 0; tries++ { // Each iteration simulates a delivery.
				if tries > 20 {
					t.Fatalf("%s did not complete in %d tries", key.ID, tries)
				}
				a, err := dedupetest.EngineOf(client).Claim(t.Context(), request(t, client, key, `{}`))
				if err != nil {
					rejected++
					advance(time.Second)
					continue
				}
				if a.Outcome != outcome.Claimed || a.Record.Retry.Attempt != 1 {
					t.Fatalf("got %v on attempt %d, want claimed on attempt 1", a.Outcome, a.Record.Retry.Attempt)
				}
				dedupetest.RunHandler(t.Context(), a.Operation,
					func(context.Context, *dedupe.Operation) (store.Result, error) {
						runs[key.ID]++
						return store.Result{}, nil
					})
			}
		}
		remove()
		if rejected == 0 || len(runs) != operations {
			t.Errorf("%d claims were rejected and %d operations ran, want some rejections and all operations to run",
				rejected, len(runs))
		}
		for id, n := range runs {
			if n != 1 {
				t.Errorf("%s ran %d times", id, n)
			}
		}
	})
}

// Both attempts run in the same process, so only the owner token distinguishes the stalled attempt from its successor.
func TestStalledAttemptCannotWriteAfterTakeover(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		client, key := dedupetest.NewClient(t, h.store, dedupetest.RecoveryWithoutLookups(), dedupe.Config{}), keyOf(t)
		first := wantClaim(t, client, key, `{}`, outcome.Claimed).Operation
		advance(2 * time.Minute)
		second := wantClaim(t, client, key, `{}`, outcome.Claimed).Operation
		before := h.load(t, key)
		if _, err := first.Step(t.Context(), "charge", charge); !errors.Is(err, dedupe.ErrLeaseLost) {
			t.Errorf("stalled attempt's step: got %v, want ErrLeaseLost", err)
		}
		for name, herr := range map[string]error{
			"completion": nil, "failure": dedupe.Permanent(errPlain), "release": dedupe.NotCommitted(errPlain),
		} {
			if set := finishOnly(t, engine.WrapOpaque[dedupe.Operation](first), herr); set.Err == nil {
				t.Errorf("the stalled attempt's %s was accepted: %v", name, set.Outcome)
			}
		}
		h.wantStored(t, key, before)
		if first.FencingToken() >= second.FencingToken() {
			t.Errorf("the fencing token went from %d to %d, want it to increase",
				first.FencingToken(), second.FencingToken())
		}
		if set := run(t, engine.WrapOpaque[dedupe.Operation](second), store.Result{Body: []byte("second")},
			nil); set.State != store.StateCompleted {
			t.Errorf("successor: got state %v, error %v, want completed", set.State, set.Err)
		}
	})
}

func TestSDKRetriesAreLimited(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		limit, tries int // the SDK client's attempt limit, and the expected number of attempts
	}{
		"default": {0, 3}, "one": {1, 1}, "five": {5, 3},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				h := newHarness(t)
				s := startedStore(t, withMaxAttempts(h.client, c.limit), h.table, dynamo.Config{})
				var err error
				h.server.Inject(awstest.FailBefore("GetItem", 500, "InternalServerError"))
				h.wantRequests(t, "Load", c.tries, func() { _, err = s.Load(t.Context(), keyOf(t)) })
				if err == nil {
					t.Error("Load succeeded, want an error")
				}
			})
		})
	}
}

func TestCallToUnresponsiveServerTimesOut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		h.server.Inject(awstest.Delay("PutItem", 0, time.Hour))
		started := time.Now()
		_, err := h.store.CompareAndSwap(t.Context(), keyOf(t), store.AbsentAt(noon), sample(t, "claimed"))
		if err == nil || errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want an error that is not the caller's deadline", err)
		}
		if took := time.Since(started); took != 10*time.Second {
			t.Errorf("timed out after %v, want 10s", took)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err = h.store.CompareAndSwap(ctx, keyOf(t), store.AbsentAt(noon), sample(t, "claimed"))
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want the caller's deadline", err)
		}
	})
}

// A slow credentials provider may return an arbitrary error when it is canceled. The store must still return the
// context's error.
func TestExpiredContextReturnsContextError(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		client := dynamodb.New(h.client.Options(), func(o *dynamodb.Options) {
			o.Credentials = aws.CredentialsProviderFunc(func(ctx context.Context) (aws.Credentials, error) {
				<-ctx.Done()
				return aws.Credentials{}, errors.New("stopped")
			})
		})
		s, err := newStore(t, client, h.table, dynamo.Config{})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := s.Load(ctx, keyOf(t)); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want the caller's deadline", err)
		}
	})
}

// If DynamoDB rejects the size of an item that passed the check in item.go, the store must still return ErrTooLarge.
func TestServerSizeErrorMapsToErrTooLarge(t *testing.T) {
	t.Parallel()
	for message, tooLarge := range map[string]bool{
		"Item size has exceeded the maximum allowed size":                                                       true,
		"One or more parameter values were invalid: Size of hashkey has exceeded the maximum size limit of2048": false,
	} {
		client := clientWith(httpFunc(func(*http.Request) (*http.Response, error) {
			return &http.Response{
				StatusCode: http.StatusBadRequest, Header: http.Header{},
				Body: io.NopCloser(strings.NewReader(
					fmt.Sprintf(`{"__type":"com.amazon.coral.validate#ValidationException","message":%q}`, message))),
			}, nil
		}))
		s, err := newStore(t, client, "records", dynamo.Config{})
		if err != nil {
			t.Fatal(err)
		}
		_, err = s.CompareAndSwap(t.Context(), keyOf(t), store.AbsentAt(noon), sample(t, "claimed"))
		if errors.Is(err, store.ErrTooLarge) != tooLarge || err == nil {
			t.Errorf("%s: got %v, want ErrTooLarge: %v", message, err, tooLarge)
		}
	}
}

// putAndVerify stores next and checks that the resulting item has exactly the attributes of next.
func (h harness) putAndVerify(t *testing.T, expect store.Precondition, next store.Record) {
	t.Helper()
	h.put(t, expect, next)
	if diff := testdiff.Diff(h.item(t, next.Key.StoreID()), mustEncode(t, next)); diff != "" {
		t.Errorf("the stored item differs %s", diff)
	}
}

// A write replaces the whole item, so no attributes remain from earlier versions of the record.
func TestWriteReplacesTheWholeItem(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	all := samples()
	names := slices.Sorted(maps.Keys(all))
	random, key, expect := rand.New(rand.NewPCG(1+basetest.FirstSeed(t), 2)), keyOf(t), store.AbsentAt(noon)
	for i := range 500 {
		name := names[random.IntN(len(names))]
		next := all[name].Clone()
		next.Key, next.Revision = key, fmt.Sprint("r", i)
		if random.IntN(4) > 0 {
			next.State = store.StateInProgress
		}
		if h.putAndVerify(t, expect, next); t.Failed() {
			t.Fatalf("at step %d, %s", i, name)
		}
		expect = store.AtRevision(next.Revision)
	}
}

// A record's revision changes with every write, but revisions need not be unique across records.
func TestRecordsMayShareARevision(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	one, other := sample(t, "claimed"), sample(t, "claimed")
	one.Key.ID, other.Key.ID = "one", "other"
	one.Revision, other.Revision, other.Retry.Attempt = "1", "1", 7
	h.putAndVerify(t, store.AbsentAt(noon), other)
	h.putAndVerify(t, store.AbsentAt(noon), one)
	other.Revision, other.Retry.Attempt = "2", one.Retry.Attempt
	h.putAndVerify(t, store.AtRevision("1"), other)
}
