package dedupe_test

import (
	"context"
	"errors"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
)

func (w *harness) wantStatus(state dedupe.State, ids map[string]string) dedupe.Status[string] {
	w.t.Helper()
	got, err := dedupe.StatusOf[string](w.t.Context(), w.client, key)
	if err != nil || got.State != state || !maps.Equal(got.ProviderIDs, ids) {
		w.t.Errorf("got %+v and error %v, want %s with provider IDs %v", got, err, state, ids)
	}
	return got
}

func TestStatusTracksOperationUntilWindowExpires(t *testing.T) {
	t.Parallel()
	labels := map[string]string{"amount": "12 €"}
	forEachHarness(t, func(t *testing.T, w *harness) {
		w.wantStatus(dedupe.StateNotSeen, nil)
		started := time.Now()
		w.faults["pay"] = []string{"down"}
		_, _ = w.deliver(w.steps("reserve", "pay"), dedupe.Labels(labels))
		got := w.wantStatus(dedupe.StateRetryable, map[string]string{"reserve": "id-reserve"})
		if got.HasValue || !got.EndedAt.IsZero() {
			t.Errorf("got %+v, want no value and no end time", got)
		}

		ended := time.Now()
		_, _ = w.deliver(w.steps("reserve", "pay"))
		time.Sleep(28 * 24 * time.Hour)
		got = w.wantStatus(dedupe.StateCompleted, map[string]string{"reserve": "id-reserve", "pay": "id-pay"})
		if !got.HasValue || got.Value != "id-reserve id-pay" || !maps.Equal(got.Labels, labels) {
			t.Errorf("got %+v, want the value and the labels", got)
		}
		if !got.StartedAt.Equal(started) || !got.EndedAt.Equal(ended) {
			t.Errorf("got %v to %v, want %v to %v", got.StartedAt, got.EndedAt, started, ended)
		}

		time.Sleep(2 * 24 * time.Hour)
		w.wantStatus(dedupe.StateNotSeen, nil)
	})
}

func TestStatusShowsDeclines(t *testing.T) {
	t.Parallel()
	want := map[string]string{"pay": dedupetest.DeclineReason}
	forEachHarness(t, func(t *testing.T, w *harness) {
		w.finish(dedupetest.HandlerSucceedingDespiteDecline)
		if got := w.wantStatus(dedupe.StateDeclined, nil); got.Value != "unpaid" || !maps.Equal(got.Declines, want) {
			t.Errorf("got %+v, want the value and the declines %v", got, want)
		}
	})
	forEachHarness(t, func(t *testing.T, w *harness) {
		w.finish(func(ctx context.Context, op *dedupe.Operation) (string, error) {
			_, _ = w.step(ctx, op, "reserve")
			return dedupetest.HandlerSucceedingDespiteDecline(ctx, op)
		})
		got := w.wantStatus(dedupe.StateCompleted, map[string]string{"reserve": "id-reserve"})
		if !maps.Equal(got.Declines, want) {
			t.Errorf("after a completed step: got declines %v, want %v", got.Declines, want)
		}
	})
}

func TestStatusOmitsDeclineReasonWithReplayNever(t *testing.T) {
	t.Parallel()
	forEachHarness(t, func(t *testing.T, w *harness) {
		_, _ = dedupe.Do(t.Context(), w.client, key, body100, w.recovery,
			func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
				_, err := dedupetest.HandlerSucceedingDespiteDecline(ctx, op)
				return dedupe.Result{Replay: store.ReplayNever}, err
			})
		if got := w.wantStatus(dedupe.StateDeclined, nil).Declines; !maps.Equal(got, map[string]string{"pay": ""}) {
			t.Errorf("got declines %v, want the step without its reason", got)
		}
	})
}

func TestStatusIsFailedOnlyIfNothingTookEffect(t *testing.T) {
	t.Parallel()
	forEachHarness(t, func(_ *testing.T, w *harness) {
		w.faults["pay"] = []string{"decline"}
		_, err := w.deliver(w.steps("pay"))
		if !errors.Is(err, dedupe.ErrFailed) {
			w.t.Errorf("Do: got %v, want a failure without an effect", err)
		}
		w.wantStatus(dedupe.StateFailed, nil)
	})
	forEachHarness(t, func(_ *testing.T, w *harness) {
		w.faults["pay"] = []string{"timeout"}
		_, _ = w.deliver(w.steps("pay"))
		w.wantStatus(dedupe.StateUnknown, nil)
	})
	forEachHarness(t, func(t *testing.T, w *harness) {
		w.faults["pay"] = []string{"decline"}
		_, _ = w.deliver(w.steps("reserve", "pay"))
		reserved := map[string]string{"reserve": "id-reserve"}
		w.wantStatus(dedupe.StateExhausted, reserved)
		ends := rules.Resolve{To: store.StateTerminated, Operator: "ann", Reason: "paid by cheque", NewOwner: "ann"}
		if _, err := dedupetest.EngineOf(w.client).ApplyEvent(t.Context(), w.record(), ends); err != nil {
			t.Fatal(err)
		}
		if got := w.wantStatus(dedupe.StatePartial, reserved); got.Reason != "paid by cheque" {
			t.Errorf("got reason %q, want the operator's reason", got.Reason)
		}
	})
}

// The operator may have paid manually, so neither StatusOf nor Do may report a failure, which would prompt the customer
// to order again.
func TestTerminatedOperationNeitherRunsNorCountsAsFailed(t *testing.T) {
	t.Parallel()
	for _, faults := range [][]string{nil, {"down"}, {"decline"}, {"timeout"}} {
		forEachHarness(t, func(t *testing.T, w *harness) {
			w.faults["pay"] = faults
			for range faults {
				_, _ = w.deliver(w.steps("pay"))
			}
			dedupetest.TerminateAsOperator(t, w.client, key)
			reply, err := w.deliver(func(context.Context, *dedupe.Operation) (string, error) {
				t.Errorf("after %v: the handler ran", faults)
				return "", nil
			})
			isTerminated := errors.Is(err, dedupe.ErrTerminated) && !errors.Is(err, dedupe.ErrFailed)
			if !isTerminated || reply.Action != dedupe.ActionDeadLetter {
				t.Errorf("after %v: got %v and %v, want a dead letter and ErrTerminated, but not ErrFailed",
					faults, reply.Action, err)
			}
			if got := w.wantStatus(dedupe.StateTerminated, nil); got.Reason != "paid by check" || got.EndedAt.IsZero() {
				t.Errorf("after %v: got %+v, want the operator's reason and an end time", faults, got)
			}
		})
	}
}

func TestNestedFailureIsNotReportedAsOuterFailure(t *testing.T) {
	t.Parallel()
	forEachHarness(t, func(t *testing.T, w *harness) {
		declined := errors.New("declined")
		_, err := w.deliver(func(ctx context.Context, op *dedupe.Operation) (string, error) {
			if _, err := w.steps("pay")(ctx, op); err != nil {
				return "", err
			}
			fee := dedupe.Key{Operation: "fee", ID: key.ID}
			_, err := dedupe.Do(ctx, w.client, fee, []byte(`{}`), dedupe.AtMostOnce(),
				func(context.Context, *dedupe.Operation) (string, error) { return "", dedupe.Permanent(declined) })
			return "", err
		})
		_, hasFailure := errors.AsType[*dedupe.FailedError](err)
		if hasFailure || errors.Is(err, dedupe.ErrFailed) || !errors.Is(err, declined) {
			t.Errorf("got %v after a payment, want an error that matches the cause, but not ErrFailed", err)
		}
	})
}

func TestStatusAgreesWithDoWhenAllowedRetryIsDeclined(t *testing.T) {
	t.Parallel()
	for first, want := range map[string]dedupe.State{"decline": dedupe.StateFailed, "timeout": dedupe.StateUnknown} {
		forEachHarness(t, func(t *testing.T, w *harness) {
			w.faults["pay"] = []string{first, "decline"}
			_, _ = w.deliver(w.steps("pay"))
			err := w.decide(rules.OperatorOverride{Action: rules.ActionAllowRetry, Operator: "ann", NewOwner: "ann"})
			if err != nil {
				t.Fatal(err)
			}
			_, err = w.deliver(w.steps("pay"))
			if errors.Is(err, dedupe.ErrFailed) != (want == dedupe.StateFailed) {
				t.Errorf("after a %s: got %v from Do, want it to agree with the state %s", first, err, want)
			}
			w.wantStatus(want, nil)
		}, "AtMostOnce", "Lookup")
	}
}

func TestStatusOmitsProviderIDsWithReplayNever(t *testing.T) {
	t.Parallel()
	forEachHarness(t, func(t *testing.T, w *harness) {
		_, err := dedupe.Do(t.Context(), w.client, key, body100, w.recovery,
			func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
				token, err := w.step(ctx, op, "pay")
				return dedupe.Result{Body: []byte(token), Replay: store.ReplayNever}, err
			})
		if got := w.wantStatus(dedupe.StateCompleted, map[string]string{"pay": ""}); err != nil || got.HasValue {
			t.Errorf("got %+v and error %v, want no value", got, err)
		}
	})
}

func TestStatusReturnsStateDespiteValueTypeMismatch(t *testing.T) {
	t.Parallel()
	forEachHarness(t, func(t *testing.T, w *harness) {
		_, _ = w.deliver(w.steps("pay"))
		got, err := dedupe.StatusOf[int](t.Context(), w.client, key)
		if !errors.Is(err, dedupe.ErrNoResult) || got.State != dedupe.StateCompleted || got.HasValue {
			t.Errorf("got %+v and error %v, want StateCompleted, no value and ErrNoResult", got, err)
		}
		if _, err = dedupe.StatusOf[int](t.Context(), w.client, dedupe.Key{Operation: "refund"}); err == nil {
			t.Error("got no error for a key without an id")
		}
	}, "SameKey")
}

func TestStatusAcceptsKeyWithSpecialCharacters(t *testing.T) {
	t.Parallel()
	forEachHarness(t, func(t *testing.T, w *harness) {
		fromBody := dedupe.Key{Operation: "refund", ID: "ann@example.com,café 50%"}
		got, err := dedupe.StatusOf[string](t.Context(), w.client, fromBody)
		if err != nil || got.State != dedupe.StateNotSeen {
			t.Errorf("got %+v and error %v, want StateNotSeen and no error", got, err)
		}
	})
}

// A worker rewrites these IDs before storing them. Looking one up unchanged could therefore report StateNotSeen for a
// refund that was actually paid.
func TestStatusRejectsIDThatAWorkerWouldRewrite(t *testing.T) {
	t.Parallel()
	forEachHarness(t, func(t *testing.T, w *harness) {
		for _, id := range []string{"sale ", "order\t17", strings.Repeat("x", 256)} {
			_, err := dedupe.StatusOf[string](t.Context(), w.client, dedupe.Key{Operation: "refund", ID: id})
			if !errors.Is(err, store.ErrMalformedKey) {
				t.Errorf("%s: got %v, want ErrMalformedKey", id, err)
			}
		}
	})
}
