package dedupe_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/fingerprint"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
)

// wantAction calls Do with a handler that returns err, and checks the action in the reply.
func wantAction(t *testing.T, client *dedupe.Client, err error, want dedupe.Action) dedupe.Reply[receipt] {
	t.Helper()
	reply, err := dedupetest.Do(t.Context(), client, key, body100, returns(receipt{"r1"}, err))
	if reply.Action != want || want == dedupe.ActionRetry && reply.RetryAfter <= 0 {
		t.Errorf("got %+v, %v; want %v, with a positive RetryAfter if it is a retry", reply, err, want)
	}
	return reply
}

func TestDoReturnsMessageActionForEachOutcome(t *testing.T) {
	t.Parallel()
	const retry, remove, dead = dedupe.ActionRetry, dedupe.ActionAck, dedupe.ActionDeadLetter
	boom := errors.New("boom")
	for name, c := range map[string]struct {
		err           error
		first, second dedupe.Action
	}{
		"done":                       {nil, remove, remove},
		"declined":                   {dedupe.Permanent(boom), dead, dead},
		"unknown":                    {dedupe.Unknown(boom), retry, retry},
		"exhausted":                  {boom, retry, dead},
		"key reuse in a nested Do":   {&engine.Error{Err: dedupe.ErrKeyReuse}, retry, dead},
		"no result from a nested Do": {&engine.Error{Err: dedupe.ErrNoResult}, retry, dead},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := dedupe.Config{MaxAttempts: 2}
			bubble(t, dedupe.AtLeastOnce(), cfg, func(t *testing.T, _ *faultyStore, client *dedupe.Client) {
				wantAction(t, client, c.err, c.first)
				wantAction(t, client, c.err, c.second)
			})
		})
	}
}

func TestDoReturnsRetryDelay(t *testing.T) {
	t.Parallel()
	bubble(t, byMode["no_rerun"], dedupe.Config{}, func(t *testing.T, ln *faultyStore, client *dedupe.Client) {
		wantWait := func(err error, want time.Duration) {
			t.Helper()
			if got := wantAction(t, client, err, dedupe.ActionRetry).RetryAfter; got != want {
				t.Errorf("got a wait of %v, want %v", got, want)
			}
		}
		ln.SetPersistentFault(dedupetest.LoseRequest)
		wantWait(nil, time.Second)
		ln.SetPersistentFault(dedupetest.NoFault)
		wantWait(dedupe.RetryAfter(dedupe.NotCommitted(errors.New("busy")), 3*time.Hour), 3*time.Hour)
		claim(t, client, string(body100))
		wantWait(nil, 65*time.Second)
		time.Sleep(10 * time.Minute)
		wantWait(nil, 10*time.Minute)
		time.Sleep(5 * time.Hour)
		wantWait(nil, time.Hour)
	})
}

func TestMessageIsNotAckedUntilOutboxIsSent(t *testing.T) {
	t.Parallel()
	down := errors.New("down")
	sender := outbox.SendFunc(func(context.Context, store.OutboxBatch) error { return down })
	bubble(t, dedupe.AtLeastOnce(), dedupe.Config{Sender: sender},
		func(t *testing.T, _ *faultyStore, client *dedupe.Client) {
			send := func(ctx context.Context, op *dedupe.Operation) (receipt, error) {
				return receipt{}, outbox.Send(ctx, op, dedupe.OutboxMessage{To: "replies"})
			}
			if reply, err := dedupetest.Do(t.Context(), client, key, body100,
				send); reply.Action != dedupe.ActionRetry {
				t.Errorf("got %+v, %v; want a retry", reply, err)
			}
			wantAction(t, client, nil, dedupe.ActionRetry)
			down = nil
			wantAction(t, client, nil, dedupe.ActionAck)
		})
}

func TestDefaultWindowOutlastsSQSRetention(t *testing.T) {
	t.Parallel()
	bubble(t, dedupe.AtLeastOnce(), dedupe.Config{}, func(t *testing.T, _ *faultyStore, client *dedupe.Client) {
		wantAction(t, client, nil, dedupe.ActionAck)
		time.Sleep(28 * 24 * time.Hour)
		if !wantAction(t, client, nil, dedupe.ActionAck).Skipped {
			t.Error("got a second run, want a replay")
		}
	})
}

func TestCompletedOperationWithoutUsableResultIsAcked(t *testing.T) {
	t.Parallel()
	for body, want := range map[string]error{"": nil, `{"id":7}`: dedupe.ErrNoResult, `{} {}`: dedupe.ErrNoResult} {
		bubble(t, byMode["no_rerun"], dedupe.Config{}, func(t *testing.T, _ *faultyStore, client *dedupe.Client) {
			wantAction(t, client, errors.New("timeout"), dedupe.ActionRetry)
			seen, res := loadRecord(t.Context(), client, key), &dedupe.Result{Body: []byte(body)}
			if _, err := dedupetest.Resolve(t.Context(), client, seen, "ann", "paid", store.StateCompleted,
				res); err != nil {
				t.Fatal(err)
			}
			reply, err := dedupetest.Do(t.Context(), client, key, body100, neverRun(t))
			if !errors.Is(err, want) || !reply.Omitted || reply.Action != dedupe.ActionAck {
				t.Errorf("result %q: got %+v, %v; want Omitted, ActionAck and %v", body, reply, err, want)
			}
		})
	}
}

func TestDoDetectsKeyReuseForJSONAndBinaryRequests(t *testing.T) {
	t.Parallel()
	protobuf := "\n{" + strings.Repeat("x", 123) // A 123-byte first field makes the message start like JSON.
	for name, c := range map[string]struct {
		first, second string
		volatile      []string
		want          error
	}{
		"the same bytes":      {first: protobuf, second: protobuf},
		"the same JSON value": {first: `{"a":1,"b":2}`, second: `{"b":2, "a":1}`},
		"different bytes":     {first: "\"a\xff\"", second: "\"a\xfe\"", want: dedupe.ErrKeyReuse},
		"bytes after JSON":    {first: `{}`, second: protobuf, want: dedupe.ErrKeyReuse},
		"JSON after bytes":    {first: protobuf, second: `{}`, want: dedupe.ErrKeyReuse},
		"bytes with Volatile": {first: `{}`, second: "text", volatile: []string{"/a"}, want: fingerprint.ErrMalformed},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := dedupe.Config{Fingerprint: fingerprint.Config{Volatile: c.volatile}}
			bubble(t, dedupe.AtLeastOnce(), cfg, func(t *testing.T, _ *faultyStore, client *dedupe.Client) {
				_, err := dedupetest.Do(t.Context(), client, key, []byte(c.first), returns(receipt{}, nil))
				if err != nil {
					t.Fatal(err)
				}
				reply, err := dedupetest.Do(t.Context(), client, key, []byte(c.second), neverRun(t))
				if !errors.Is(err, c.want) || (reply.Action == dedupe.ActionDeadLetter) != (c.want != nil) {
					t.Errorf("got %+v, %v; want %v, and a dead letter only with an error", reply, err, c.want)
				}
			})
		})
	}
}

func TestDoBackoffStartsAtOneSecondAndDoubles(t *testing.T) {
	t.Parallel()
	bubble(t, dedupe.AtLeastOnce(), dedupe.Config{}, func(t *testing.T, _ *faultyStore, client *dedupe.Client) {
		for longest := time.Second; longest < 10*time.Minute; longest *= 2 {
			got := wantAction(t, client, errors.New("busy"), dedupe.ActionRetry).RetryAfter
			if got < longest/2 || got > longest {
				t.Errorf("got a wait of %v, want %v to %v", got, longest/2, longest)
			}
		}
	})
}

// Attempts that return Unavailable are not counted, so the backoff cannot rely on the attempt count to grow.
func TestDoBacksOffDuringAnOutage(t *testing.T) {
	t.Parallel()
	bubble(t, dedupe.AtLeastOnce(), dedupe.Config{}, func(t *testing.T, _ *faultyStore, client *dedupe.Client) {
		calls := 0
		for start := time.Now(); time.Since(start) < time.Hour; calls++ {
			time.Sleep(wantAction(t, client, dedupe.Unavailable(errors.New("down")), dedupe.ActionRetry).RetryAfter)
		}
		if calls > 25 {
			t.Errorf("got %d calls in an hour, want at most 25", calls)
		}
	})
}

func TestActionPrintsItsName(t *testing.T) {
	t.Parallel()
	got := fmt.Sprint(dedupe.ActionRetry, dedupe.ActionAck, dedupe.ActionDeadLetter, dedupe.Action(7))
	if want := "retry ack dead_letter Action(7)"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestReplayedNumberIsExact(t *testing.T) {
	t.Parallel()
	const id = json.Number("1234567890123456789")
	pay := func(context.Context, *dedupe.Operation) (map[string]any, error) { return map[string]any{"id": id}, nil }
	bubble(t, byMode["rerun"], dedupe.Config{}, func(t *testing.T, _ *faultyStore, client *dedupe.Client) {
		for range 2 {
			if reply, err := dedupetest.Do(t.Context(), client, key, body100, pay); err != nil ||
				reply.Value["id"] != id {
				t.Errorf("got %+v, %v; want %s", reply, err, id)
			}
		}
	})
}

func TestDoMarksReplayedFailureAsSkipped(t *testing.T) {
	t.Parallel()
	bubble(t, byMode["rerun"], dedupe.Config{}, func(t *testing.T, _ *faultyStore, client *dedupe.Client) {
		for _, want := range []bool{false, true} {
			got := wantAction(t, client, dedupe.Permanent(errors.New("declined")), dedupe.ActionDeadLetter).Skipped
			if got != want {
				t.Errorf("got Skipped %v, want %v", got, want)
			}
		}
	})
}

func TestExhaustedMessageIsReplayedFromItsRecord(t *testing.T) {
	t.Parallel()
	bubble(t, dedupe.AtLeastOnce(), dedupe.Config{MaxAttempts: 1},
		func(t *testing.T, _ *faultyStore, client *dedupe.Client) {
			fail := returns(receipt{}, errors.New("boom"))
			for i, id := range []string{"first", "first", "redriven"} {
				reply, err := dedupetest.Do(t.Context(), client, key, body100, fail, dedupe.MessageID(id))
				if reply.Skipped != (i == 1) || reply.Action != dedupe.ActionDeadLetter {
					t.Errorf("call %d: got %+v, %v; want a dead letter, replayed only for the redelivery",
						i, reply, err)
				}
			}
		})
}

func TestDoBacksOffAfterARepeatedCrash(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		client := newClient(t, newMapStore(), dedupe.AtLeastOnce(), dedupe.Config{})
		for range 2 { // Nobody renews these claims.
			dedupetest.WantClaimOutcome(t, dedupetest.ClaimDefaultKey(t, client, `{}`), outcome.Claimed)
			time.Sleep(10 * time.Minute)
		}
		do := func() (dedupe.Reply[string], error) {
			return dedupe.Do(t.Context(), client, key, []byte(`{}`), dedupe.AtLeastOnce(),
				func(context.Context, *dedupe.Operation) (string, error) { return "done", nil })
		}
		reply, err := do()
		if !errors.Is(err, dedupe.ErrNotAllowed) || reply.Action != dedupe.ActionRetry ||
			reply.RetryAfter < time.Second || reply.RetryAfter > 2*time.Second {
			t.Errorf("got %+v and %v, want a retry after the second attempt's backoff", reply, err)
		}
		if reply, err = do(); err != nil || reply.Value != "done" {
			t.Errorf("the next call: got %+v and %v, want it to run", reply, err)
		}
	})
}
