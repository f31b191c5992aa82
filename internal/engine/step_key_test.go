package engine_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/unaudited"
	"github.com/claimonce/claimonce/store"
)

// attemptWith runs one attempt with the given steps. The last step returns herr; if there are no steps, the handler
// returns it directly. downstream is the last step's downstream key, or empty if that step did not run.
func attemptWith(
	t *testing.T, client *dedupe.Client, herr error, steps ...string,
) (downstream string, _ engine.RunResult) {
	t.Helper()
	handler := func(ctx context.Context, op *dedupe.Operation) (res dedupe.Result, err error) {
		if len(steps) == 0 {
			return res, herr
		}
		for _, name := range steps[:len(steps)-1] {
			_, _ = step(ctx, op, name, nil)
		}
		downstream, err = step(ctx, op, steps[len(steps)-1], herr)
		return res, err
	}
	s := dedupetest.RunHandler(t.Context(), claimKey(t, client, key, `{}`).Operation, handler)
	return downstream, s
}

func TestOverrideChangesKeysOnlyAfterAKnownOutcome(t *testing.T) {
	t.Parallel()
	no := errors.New("no")
	for name, c := range map[string]struct {
		first     error
		terminate bool
		newKey    bool
	}{
		"declined":             {first: dedupe.Permanent(no), newKey: true},
		"declined, terminated": {first: dedupe.Permanent(no), terminate: true, newKey: true},
		"unknown":              {first: dedupe.Unknown(no)},
		"timed out":            {first: no},
	} {
		client := newClient(t, newMapStore(), dedupe.AtLeastOnce(), dedupe.Config{})
		first, s := attemptWith(t, client, c.first, "pay")
		if c.terminate {
			dedupetest.TerminateAsOperator(t, client, key)
			s.Record = loadRecord(t.Context(), client, key)
		}
		override := rules.OperatorOverride{
			Action: rules.ActionAllowRetry, Operator: "ann", Reason: "fixed",
		}
		if _, err := unaudited.Override(t.Context(), client, s.Record, override); err != nil {
			t.Fatal(err)
		}
		second, s := attemptWith(t, client, dedupe.Unknown(no), "pay")
		if got := first != second; got != c.newKey {
			t.Errorf("%s: new key: got %t, want %t", name, got, c.newKey)
		}
		// A reconciler must not mistake the first run's payment for the second run's.
		if got := s.Record.DownstreamKeys("pay"); !slices.Equal(got, []string{second}) {
			t.Errorf("%s: a reconciler would look up %q, want only %q", name, got, second)
		}
	}
}

func TestRetryWithNewKey(t *testing.T) {
	t.Parallel()
	no := errors.New("no")
	stored := dedupe.RetryWithNewKey(no)
	for name, c := range map[string]struct {
		attempts []error
		steps    string
		keys     int
	}{
		"requested on each rejection": {[]error{stored, stored}, "pay", 3},
		"not requested":               {[]error{dedupe.NotCommitted(no)}, "pay", 1},
		"after an attempt in doubt":   {[]error{no, stored}, "pay", 1},
		"after another step":          {[]error{stored}, "reserve pay", 2},
		"joined with a timeout":       {[]error{errors.Join(stored, context.DeadlineExceeded)}, "pay", 1},
	} {
		client := newClient(t, newMapStore(), dedupe.AtLeastOnce(), dedupe.Config{})
		keys := map[string]bool{}
		for _, herr := range append(c.attempts, nil) {
			downstream, _ := attemptWith(t, client, herr, strings.Fields(c.steps)...)
			keys[downstream] = true
		}
		if len(keys) != c.keys {
			t.Errorf("%s: got %d different keys, want %d", name, len(keys), c.keys)
		}
	}
}

// If the first step took effect and the second was rejected, the first must keep its downstream key, because a new key
// would allow its side effect to be repeated.
func TestCompletedStepKeepsItsKeyWhenLaterStepFails(t *testing.T) {
	t.Parallel()
	no := errors.New("no")
	for _, herr := range []error{dedupe.Permanent(no), dedupe.NotCommitted(no)} {
		client := newClient(t, newMapStore(), dedupe.AtLeastOnce(), dedupe.Config{})
		_, s := attemptWith(t, client, herr, "charge", "payout")
		if s.State != store.StateRetryable {
			t.Fatalf("got %v, want retryable: failed would mean that nothing took effect", s.State)
		}
		attemptWith(t, client, dedupe.RetryWithNewKey(no), "charge", "payout")
		if got := loadRecord(t.Context(), client, key).DownstreamKey("charge",
			0); got != s.Record.DownstreamKey("charge", 0) {
			t.Error("the charge has a new key, want the one under which it took effect")
		}
		if again, _ := attemptWith(t, client, nil, "charge"); again != "" {
			t.Error("the charge ran again")
		}
	}
}

// A provider may cache a rejection under its idempotency key. If every attempt was rejected, a retry allowed by an
// operator therefore uses a new downstream key.
func TestAllowRetryUsesNewKeyIfNoAttemptTookEffect(t *testing.T) {
	t.Parallel()
	rejected := dedupe.NotCommitted(errors.New("the balance is too low"))
	for mode, recovery := range byMode {
		client := newClient(t, newMapStore(), recovery, dedupe.Config{MaxAttempts: 1})
		first, _ := attemptWith(t, client, rejected, "pay")
		redriven, s := attemptWith(t, client, rejected, "pay")
		if redriven != first {
			t.Errorf("%v: a redrive got a new key, want the old one", mode)
		}
		override := rules.OperatorOverride{
			Action: rules.ActionAllowRetry, Operator: "ann", Reason: "funded",
		}
		rec, err := unaudited.Override(t.Context(), client, s.Record, override)
		if err != nil || rec.MayHaveUnrecordedEffect() {
			t.Errorf("%v: got %v and MayHaveUnrecordedEffect %t, want retryable and false",
				mode, err, rec.MayHaveUnrecordedEffect())
		}
		if retried, _ := attemptWith(t, client, nil, "pay"); retried == first {
			t.Errorf("%v: the allowed retry has the key that the provider rejected", mode)
		}
	}
}
