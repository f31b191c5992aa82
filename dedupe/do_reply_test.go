package dedupe_test

import (
	"context"
	"encoding/json"
	"errors"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/fingerprint"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/admin"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
)

// wantNext calls Do with a handler that returns err.
func wantNext(t *testing.T, l *dedupe.Ledger, err error, want dedupe.Next) dedupe.Reply[receipt] {
	t.Helper()
	reply, err := ledgertest.Do(t.Context(), l, key, hundred, give(receipt{"r1"}, err))
	if reply.Next != want || want == dedupe.NextRetry && reply.RetryAfter <= 0 {
		t.Errorf("got %+v, %v; want Next %d, and a wait before a retry", reply, err, want)
	}
	return reply
}

func TestUSR24_DoSaysWhatBecomesOfTheMessage(t *testing.T) {
	t.Parallel()
	const retry, remove, dead = dedupe.NextRetry, dedupe.NextDelete, dedupe.NextDeadLetter
	boom := errors.New("boom")
	for name, c := range map[string]struct {
		err           error
		first, second dedupe.Next
	}{
		"done":                      {nil, remove, remove},
		"declined":                  {dedupe.Permanent(boom), dead, dead},
		"unknown":                   {dedupe.Unknown(boom), retry, retry},
		"exhausted":                 {boom, retry, dead},
		"refusal of an inner Do":    {&engine.Error{Err: dedupe.ErrKeyReuse}, retry, dead},
		"lost value of an inner Do": {&engine.Error{Err: dedupe.ErrNoResult}, retry, dead},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := dedupe.Config{AttemptBound: 2}
			bubble(t, dedupe.AtLeastOnce(), cfg, func(t *testing.T, _ *line, l *dedupe.Ledger) {
				wantNext(t, l, c.err, c.first)
				wantNext(t, l, c.err, c.second)
			})
		})
	}
}

func TestUSR24_DoSaysHowLongToWait(t *testing.T) {
	t.Parallel()
	bubble(t, byMode["no_rerun"], dedupe.Config{}, func(t *testing.T, ln *line, l *dedupe.Ledger) {
		wantWait := func(err error, want time.Duration) {
			t.Helper()
			if got := wantNext(t, l, err, dedupe.NextRetry).RetryAfter; got != want {
				t.Errorf("got a wait of %v, want %v", got, want)
			}
		}
		ln.Set(ledgertest.NeverArrives)
		wantWait(nil, 30*time.Second)
		ln.Set(ledgertest.NoFault)
		wantWait(dedupe.RetryAfter(dedupe.NotCommitted(errors.New("busy")), 3*time.Hour), 3*time.Hour)
		claim(t, l, string(hundred))
		wantWait(nil, 65*time.Second)
		time.Sleep(10 * time.Minute)
		wantWait(nil, 10*time.Minute)
		time.Sleep(5 * time.Hour)
		wantWait(nil, time.Hour)
	})
}

func TestUSR24_MessageStaysUntilItsRepliesAreSent(t *testing.T) {
	t.Parallel()
	down := errors.New("down")
	sender := outbox.SendFunc(func(context.Context, store.Dispatch) error { return down })
	bubble(t, dedupe.AtLeastOnce(), dedupe.Config{Sender: sender},
		func(t *testing.T, _ *line, l *dedupe.Ledger) {
			send := func(ctx context.Context, op *dedupe.Operation) (receipt, error) {
				return receipt{}, outbox.Send(ctx, op, dedupe.Outgoing{To: "replies"})
			}
			if reply, err := ledgertest.Do(t.Context(), l, key, hundred, send); reply.Next != dedupe.NextRetry {
				t.Errorf("got %+v, %v; want a retry", reply, err)
			}
			wantNext(t, l, nil, dedupe.NextRetry)
			down = nil
			wantNext(t, l, nil, dedupe.NextDelete)
		})
}

func TestUSR24_DefaultWindowOutlastsSQS(t *testing.T) {
	t.Parallel()
	bubble(t, dedupe.AtLeastOnce(), dedupe.Config{}, func(t *testing.T, _ *line, l *dedupe.Ledger) {
		wantNext(t, l, nil, dedupe.NextDelete)
		time.Sleep(28 * 24 * time.Hour)
		if !wantNext(t, l, nil, dedupe.NextDelete).Replayed {
			t.Error("got a second run, want a replay")
		}
	})
}

func TestUSR24_PaidWithoutAUsableResultIsDeleted(t *testing.T) {
	t.Parallel()
	for body, want := range map[string]error{"": nil, `{"id":7}`: dedupe.ErrNoResult, `{} {}`: dedupe.ErrNoResult} {
		bubble(t, byMode["no_rerun"], dedupe.Config{}, func(t *testing.T, _ *line, l *dedupe.Ledger) {
			wantNext(t, l, errors.New("timeout"), dedupe.NextRetry)
			seen, res := lookedAt(t.Context(), l, key), &dedupe.Result{Body: []byte(body)}
			if _, err := admin.Resolve(t.Context(), l, seen, "ann", "paid", store.StateCompleted, res); err != nil {
				t.Fatal(err)
			}
			reply, err := ledgertest.Do(t.Context(), l, key, hundred, neverRun(t))
			if !errors.Is(err, want) || !reply.Omitted || reply.Next != dedupe.NextDelete {
				t.Errorf("result %q: got %+v, %v; want Omitted, NextDelete and %v", body, reply, err, want)
			}
		})
	}
}

func TestUSR09_DoTellsRequestsApartOrRefusesThem(t *testing.T) {
	t.Parallel()
	for format, want := range map[fingerprint.Format]error{
		fingerprint.JSON: fingerprint.ErrMalformed, fingerprint.Raw: dedupe.ErrKeyReuse,
	} {
		cfg := dedupe.Config{Fingerprint: fingerprint.Config{Format: format}}
		bubble(t, dedupe.AtLeastOnce(), cfg, func(t *testing.T, _ *line, l *dedupe.Ledger) {
			_, _ = ledgertest.Do(t.Context(), l, key, []byte("\"a\xff\""), give(receipt{}, nil))
			reply, err := ledgertest.Do(t.Context(), l, key, []byte("\"a\xfe\""), neverRun(t))
			if !errors.Is(err, want) || reply.Next != dedupe.NextDeadLetter {
				t.Errorf("got %+v, %v; want NextDeadLetter and %v", reply, err, want)
			}
		})
	}
}

func TestUSR02_ReplayedNumberIsExact(t *testing.T) {
	t.Parallel()
	const id = json.Number("1234567890123456789")
	pay := func(context.Context, *dedupe.Operation) (map[string]any, error) { return map[string]any{"id": id}, nil }
	bubble(t, byMode["rerun"], dedupe.Config{}, func(t *testing.T, _ *line, l *dedupe.Ledger) {
		for range 2 {
			if reply, err := ledgertest.Do(t.Context(), l, key, hundred, pay); err != nil || reply.Value["id"] != id {
				t.Errorf("got %+v, %v; want %s", reply, err, id)
			}
		}
	})
}

func TestUSR17_DoTellsAReplayedFailure(t *testing.T) {
	t.Parallel()
	bubble(t, byMode["rerun"], dedupe.Config{}, func(t *testing.T, _ *line, l *dedupe.Ledger) {
		for _, want := range []bool{false, true} {
			got := wantNext(t, l, dedupe.Permanent(errors.New("declined")), dedupe.NextDeadLetter).Replayed
			if got != want {
				t.Errorf("got Replayed %v, want %v", got, want)
			}
		}
	})
}

func TestUSR17_ExhaustedMessageIsAnsweredFromItsRecord(t *testing.T) {
	t.Parallel()
	bubble(t, dedupe.AtLeastOnce(), dedupe.Config{AttemptBound: 1}, func(t *testing.T, _ *line, l *dedupe.Ledger) {
		fail := give(receipt{}, errors.New("boom"))
		for i, id := range []string{"first", "first", "redriven"} {
			reply, err := ledgertest.Do(t.Context(), l, key, hundred, fail, dedupe.MessageID(id))
			if reply.Replayed != (i == 1) || reply.Next != dedupe.NextDeadLetter {
				t.Errorf("call %d: got %+v, %v; want a dead letter, replayed only for the redelivery", i, reply, err)
			}
		}
	})
}
