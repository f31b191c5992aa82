package dynamo_test

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// fastClock wraps a store to simulate a worker whose clock runs ahead. Because a synctest bubble has only one clock, it
// shifts timestamps instead: backward when the worker reads them and forward when the worker writes them.
type fastClock struct {
	*dynamo.Store

	ahead time.Duration
}

func (f fastClock) Describe() store.Capabilities {
	caps := f.Store.Describe()
	caps.ClockSkew = f.ClockSkew
	return caps
}

// ClockSkew reports that the skew is unknown.
func (fastClock) ClockSkew() (time.Duration, bool) { return 0, false }

func (f fastClock) Load(ctx context.Context, key store.Key) (store.Record, error) {
	rec, err := f.Store.Load(ctx, key)
	return shifted(rec, -f.ahead), err
}

func (f fastClock) CompareAndSwap(
	ctx context.Context, key store.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	if _, ok := expect.Revision(); !ok {
		expect = store.AbsentAt(time.Unix(expect.ExpiredBy(), 0).Add(f.ahead))
	}
	current, err := f.Store.CompareAndSwap(ctx, key, expect, shifted(next, f.ahead))
	return shifted(current, -f.ahead), err
}

// measuredFastClock also simulates a clock that runs ahead, but reports its skew from the server, as the real store
// does.
type measuredFastClock struct{ fastClock }

func (m measuredFastClock) Describe() store.Capabilities {
	caps := m.Store.Describe()
	caps.ClockSkew = m.ClockSkew
	return caps
}

func (m measuredFastClock) ClockSkew() (time.Duration, bool) { return m.ahead, true }

func shifted(rec store.Record, d time.Duration) store.Record {
	rec = rec.Clone()
	for _, t := range []*time.Time{
		&rec.Lease.LockedUntil, &rec.Lease.HeartbeatAt, &rec.Reconcile.Until, &rec.Attention.At,
		&rec.Retry.FirstAttemptAt, &rec.CreatedAt, &rec.Lease.ClaimedAt, &rec.ExpiresAt,
	} {
		if !t.IsZero() {
			*t = t.Add(d)
		}
	}
	return rec
}

// A transitionLog collects the transitions reported to Config.Observe.
type transitionLog struct {
	mu   sync.Mutex
	seen []dedupe.Transition
}

func (c *transitionLog) observe(_ context.Context, o dedupe.Transition) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.seen = append(c.seen, o)
}

func (c *transitionLog) count(is func(dedupe.Transition) bool) (n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, o := range c.seen {
		if is(o) {
			n++
		}
	}
	return n
}

func acceptedCompletion(o dedupe.Transition) bool {
	return o.Event == "complete" && o.Outcome == outcome.Applied
}

func takeover(o dedupe.Transition) bool {
	return o.Event == "claim" && o.Outcome == outcome.Claimed && o.From == dedupe.StateInProgress
}

func effectByLostOwner(o dedupe.Transition) bool {
	return o.Incident&outcome.IncidentEffectByLostOwner != 0
}

// The lease holder runs for 30s and renews its 8s lease every 2s. A contender whose clock is 10s ahead tries to claim
// the key every second.
// Reported elsewhere: a worker with a fast clock took over a healthy lease.
// https://github.com/johanhaleby/occurrent/issues/659
func TestClockSkewWithinMarginDoesNotCauseTakeover(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		margin   time.Duration
		measured bool // whether the contender's store reports its clock skew
		lost     bool // whether the contender is expected to take over the lease
	}{
		"skew within the margin":               {12 * time.Second, false, false},
		"skew as large as the margin":          {10 * time.Second, false, false},
		"skew beyond the margin, not measured": {2 * time.Second, false, true},
		"skew beyond the margin, measured":     {2 * time.Second, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				h, told := newHarness(t), &transitionLog{}
				cfg := dedupetest.WithEngineTimeouts(
					dedupe.Config{Lease: 8 * time.Second, MaxClockSkew: c.margin, Observe: told.observe},
					engine.Timeouts{RenewInterval: 2 * time.Second, LeaseSafetyMargin: time.Second})
				contender := store.Store(fastClock{h.reopen(t), 10 * time.Second})
				if c.measured {
					contender = measuredFastClock{fastClock{h.reopen(t), 10 * time.Second}}
				}
				taken := contend(t, newDedupeClient(t, h.store, cfg), newDedupeClient(t, contender, cfg))
				if n := told.count(takeover); (n > 0) != c.lost || n > 1 || taken != c.lost {
					t.Errorf("got %d takeovers (takeover expected: %v)", n, c.lost)
				}
				if n := told.count(acceptedCompletion); n != 1 {
					t.Errorf("%d completions were accepted, want 1", n)
				}
				if n := told.count(effectByLostOwner); (n == 1) != c.lost || n > 1 {
					t.Errorf("got %d EffectByLostOwner incidents (incident expected: %v)", n, c.lost)
				}
			})
		})
	}
}

// contend runs a handler on holder while contender repeatedly tries to claim the same key. The handler ignores
// cancellation. contend reports whether the contender took over the lease.
func contend(t *testing.T, holder, contender *dedupe.Client) (taken bool) {
	t.Helper()
	key, ended := keyOf(t), make(chan engine.RunResult, 1)
	op := wantClaim(t, holder, key, `{}`, outcome.Claimed).Operation
	var cause error
	go func() {
		ended <- dedupetest.RunHandler(t.Context(), op,
			func(ctx context.Context, _ *dedupe.Operation) (store.Result, error) {
				advance(30 * time.Second)
				cause = context.Cause(ctx)
				return store.Result{Body: []byte("holder")}, nil
			})
	}()
	winner := "holder"
	for range 29 {
		advance(time.Second)
		if a := claim(t, contender, key, `{}`); a.Outcome == outcome.Claimed {
			taken, winner = true, "contender"
			run(t, engine.WrapOpaque[dedupe.Operation](a.Operation), store.Result{Body: []byte("contender")}, nil)
		}
	}
	set := <-ended
	if taken != errors.Is(set.Err, dedupe.ErrLeaseLost) || taken != errors.Is(cause, dedupe.ErrLeaseLost) {
		t.Errorf("holder: got outcome %v, error %v and cancellation cause %v (ErrLeaseLost expected: %v)",
			set.Outcome, set.Err, cause, taken)
	}
	if got := string(wantClaim(t, holder, key, `{}`, outcome.Skipped).Record.Result.Body); got != winner {
		t.Errorf("replayed %q, want the %s's result", got, winner)
	}
	return taken
}

// After the lease holder crashes, each claim comes from a new process that has never seen the record.
// Reported elsewhere: each new process waited a full lease period before taking over an abandoned lock.
// https://github.com/cirello-io/dynamolock/issues/778
func TestNewProcessDetectsLeaseExpiryFromStoredTimestamps(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		recovery dedupe.Recovery
		started  bool
		outcome  outcome.Outcome
	}{
		"rerun":                                 {dedupe.AtLeastOnce(), false, outcome.Claimed},
		"rerun unless started, nothing started": {dedupetest.RecoveryWithoutLookups(), false, outcome.Claimed},
		"rerun unless started, started":         {dedupetest.RecoveryWithoutLookups(), true, outcome.Unknown},
		"no_rerun":                              {dedupe.AtMostOnce(), false, outcome.Unknown},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				const lease, margin = 30 * time.Second, 2 * time.Second
				h, key := newHarness(t), keyOf(t)
				process := func() *dedupe.Client {
					return dedupetest.NewClient(t, startedStore(t, h.client, h.table, dynamo.Config{}), c.recovery,
						dedupe.Config{Lease: lease, MaxClockSkew: margin})
				}
				op := wantClaim(t, process(), key, `{}`, outcome.Claimed).Operation
				if c.started {
					startStep(t, engine.WrapOpaque[dedupe.Operation](op), "charge")
				}
				started := time.Now()
				// At 31s the lease has expired, but the margin for clock skew has not. RetryAfter should report the
				// time that remains.
				advance(31 * time.Second)
				second, third := process(), process()
				h.wantRequests(t, "a claim within the margin", 1, func() {
					a := wantClaim(t, second, key, `{}`, outcome.InProgress)
					if a.RetryAfter != lease+margin-31*time.Second {
						t.Errorf("got RetryAfter %v, want 1s (the rest of the clock skew margin)", a.RetryAfter)
					}
				})
				advance(time.Second + time.Millisecond)
				h.wantRequests(t, "a claim after the margin", 2, func() { wantClaim(t, third, key, `{}`, c.outcome) })
				if waited := time.Since(started); waited != lease+margin+time.Millisecond {
					t.Errorf("the claims blocked for %v, want them to return immediately",
						waited-lease-margin-time.Millisecond)
				}
			})
		})
	}
}

// isRenewal reports whether c is a lease renewal, that is, an update that leaves the record in progress.
func isRenewal(c awstest.Call) bool {
	return strings.Contains(string(c.Body), ":revision") && strings.Contains(string(c.Body), "in_progress")
}

// Reported elsewhere: a heartbeat that failed once was never sent again. https://github.com/apache/iceberg/pull/2034
func TestRenewalsContinueAfterErrors(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, told, runs, second := newHarness(t), &transitionLog{}, 0, 0
		var throttled, hung bool
		throttle := awstest.Throttle("PutItem")
		throttle.Match = func(c awstest.Call) bool { // Throttle the second renewal, including the SDK's retries.
			if !isRenewal(c) {
				return false
			}
			second++
			throttled = throttled || second == 2
			return second >= 2 && second < 5
		}
		h.server.Inject(throttle)
		hang := awstest.Delay("PutItem", time.Hour, 0).Once() // Make the third renewal hang.
		hang.Match = func(c awstest.Call) bool {
			hung = hung || isRenewal(c) && second == 5
			return isRenewal(c) && second == 5
		}
		h.server.Inject(hang)
		cfg := dedupetest.WithEngineTimeouts(dedupe.Config{Lease: 10 * time.Second, Observe: told.observe},
			engine.Timeouts{RenewInterval: 2 * time.Second, LeaseSafetyMargin: 2 * time.Second})
		client, other, key := newDedupeClient(t, h.store, cfg), newDedupeClient(t, h.reopen(t), cfg), keyOf(t)
		op, ended := wantClaim(t, client, key, `{}`, outcome.Claimed).Operation, make(chan engine.RunResult, 1)
		go func() {
			ended <- dedupetest.RunHandler(t.Context(), op,
				func(ctx context.Context, _ *dedupe.Operation) (store.Result, error) {
					runs++
					advance(20 * time.Second)
					return store.Result{}, context.Cause(ctx)
				})
		}()
		for range 19 {
			advance(time.Second)
			if until := lockedUntil(t, h, key); !until.After(time.Now()) {
				t.Errorf("the lease lapsed at %v", until)
			}
			wantClaim(t, other, key, `{}`, outcome.InProgress)
		}
		if set := <-ended; set.State != store.StateCompleted || runs != 1 {
			t.Errorf("got state %v (%v, %v) after %d runs, want completed after one",
				set.State, set.Err, set.HandlerErr, runs)
		}
		failed := told.count(func(o dedupe.Transition) bool { return o.Event == "renew" && o.Err != nil })
		fine := told.count(func(o dedupe.Transition) bool { return o.Event == "renew" && o.Err == nil })
		if !throttled || !hung || failed != 2 || fine < 6 {
			t.Errorf("got %d failed and %d successful renewals, want 2 and at least 6 (throttled: %v, hung: %v)",
				failed, fine, throttled, hung)
		}
	})
}

// lockedUntil reads the lease expiry directly from the item, bypassing the store.
func lockedUntil(t *testing.T, h harness, key store.Key) time.Time {
	t.Helper()
	var n struct{ N json.Number }
	raw, err := json.Marshal(wireValue(t, h.item(t, key.StoreID())["co_locked_until"]))
	if err := errors.Join(err, json.Unmarshal(raw, &n)); err != nil {
		t.Fatal(err)
	}
	ms, err := n.N.Int64()
	if err != nil {
		t.Fatal(err)
	}
	return time.UnixMilli(ms)
}

// skewed returns a store whose server clock is offset by off(). Requests and responses are each delayed by slow. If
// cached is true, responses have an Age header, as if they came from an HTTP cache.
func (h harness) skewed(t *testing.T, off func() time.Duration, slow time.Duration, cached bool) *dynamo.Store {
	t.Helper()
	base := h.server.Client()
	s, err := newStore(t, clientWith(httpFunc(func(req *http.Request) (*http.Response, error) {
		advance(slow)
		resp, err := base.Do(req)
		if err == nil {
			resp.Header.Set("Date", time.Now().Add(off()).UTC().Format(http.TimeFormat))
			if cached {
				resp.Header.Set("Age", "60")
			}
		}
		advance(slow)
		return resp, err
	})), h.table, dynamo.Config{})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestClockSkewIsAccurateToOneSecond(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		off         time.Duration // offset of the server's clock
		slow        time.Duration
		least, most time.Duration
	}{
		"in sync":              {0, 0, 0, 0},
		"behind the server":    {7300 * time.Millisecond, 0, -7800 * time.Millisecond, -6300 * time.Millisecond},
		"ahead":                {-9500 * time.Millisecond, 0, 8500 * time.Millisecond, 10 * time.Second},
		"in sync, slow server": {0, 4 * time.Second, 0, 0},
		"ahead, slow server":   {-20 * time.Second, 4 * time.Second, 15 * time.Second, 21 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				h := newHarness(t)
				s := h.skewed(t, func() time.Duration { return c.off }, c.slow, false)
				if _, ok := s.Describe().ClockSkew(); ok {
					t.Error("the skew is known before the first call")
				}
				advance(370 * time.Millisecond) // Start mid-second, since the Date header has one-second resolution.
				if _, err := s.Load(t.Context(), keyOf(t)); err != nil {
					t.Fatal(err)
				}
				if got, ok := s.Describe().ClockSkew(); !ok || got < c.least || got > c.most {
					t.Errorf("got %v, %v, want between %v and %v", got, ok, c.least, c.most)
				}
			})
		})
	}
}

func TestClockSkewConvergesAndTracksChanges(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		off := -6 * time.Second
		s := h.skewed(t, func() time.Duration { return off }, 0, false)
		converge := func(want time.Duration) {
			t.Helper()
			for range 10 {
				advance(1130 * time.Millisecond)
				if _, err := s.Load(t.Context(), keyOf(t)); err != nil {
					t.Fatal(err)
				}
			}
			if got, _ := s.Describe().ClockSkew(); (got - want).Abs() > 200*time.Millisecond {
				t.Errorf("got %v after ten calls, want about %v", got, want)
			}
		}
		converge(6 * time.Second)
		off = 0
		converge(0)
	})
}

func TestClockSkewIgnoresCachedResponses(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		s := h.skewed(t, func() time.Duration { return -time.Minute }, 0, true)
		if _, err := s.Load(t.Context(), keyOf(t)); err != nil {
			t.Fatal(err)
		}
		if got, ok := s.Describe().ClockSkew(); ok {
			t.Errorf("got skew %v from a cached response, want no estimate", got)
		}
	})
}
