package engine_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
)

// attemptWith runs one attempt that begins the steps and returns herr. It gives the downstream key of the last step.
func attemptWith(t *testing.T, l *dedupe.Ledger, herr error, steps ...string) (string, engine.Report) {
	t.Helper()
	var step dedupe.Step
	handler := func(ctx context.Context, op *dedupe.Operation) (res dedupe.Result, err error) {
		for _, name := range steps {
			if step, err = op.Begin(ctx, name); err != nil {
				return res, err
			}
		}
		return res, herr
	}
	s := ledgertest.Run(t.Context(), claimKey(t, l, key, `{}`).Operation, handler)
	return step.Key(), s
}

func TestUSR15_OverrideChangesKeysOnlyAfterAKnownOutcome(t *testing.T) {
	t.Parallel()
	no := errors.New("no")
	for name, c := range map[string]struct {
		first  error
		action rules.Action
		newKey bool
	}{
		"completed, released":  {nil, rules.ActionRelease, true},
		"completed, forgotten": {nil, rules.ActionForget, true},
		"declined, released":   {dedupe.Permanent(no), rules.ActionRelease, true},
		"declined, forgotten":  {dedupe.Permanent(no), rules.ActionForget, true},
		"unknown, released":    {dedupe.Unknown(no), rules.ActionRelease, false},
		"timed out, released":  {no, rules.ActionRelease, false},
		"timed out, forgotten": {no, rules.ActionForget, false},
	} {
		l := newLedger(t, newRegister(), dedupe.Config{OnAbandoned: dedupe.Rerun})
		first, s := attemptWith(t, l, c.first, "pay")
		override := rules.Override{Action: c.action, Operator: "ann", Reason: "mended", Resend: "ann"}
		if _, err := decision.Override(t.Context(), l, s.Record, override); err != nil {
			t.Fatal(err)
		}
		second, s := attemptWith(t, l, dedupe.Unknown(no), "pay")
		if got := first != second; got != c.newKey {
			t.Errorf("%s: new key: got %t, want %t", name, got, c.newKey)
		}
		// A reconciler must not take the first run's payment for the second run's.
		if got := s.Record.DownstreamKeys("pay"); !slices.Equal(got, []string{second}) {
			t.Errorf("%s: a reconciler would ask for %q, want only %q", name, got, second)
		}
	}
}

func TestUSR15_RetryWithNewKey(t *testing.T) {
	t.Parallel()
	no := errors.New("no")
	stored := dedupe.RetryWithNewKey(no)
	for name, c := range map[string]struct {
		attempts []error
		steps    string
		keys     int
	}{
		"each refusal":          {[]error{stored, stored}, "pay", 3},
		"not asked for":         {[]error{dedupe.NotCommitted(no)}, "pay", 1},
		"after a doubt":         {[]error{no, stored}, "pay", 1},
		"after another step":    {[]error{stored}, "reserve pay", 1},
		"joined with a timeout": {[]error{errors.Join(stored, context.DeadlineExceeded)}, "pay", 1},
	} {
		l := newLedger(t, newRegister(), dedupe.Config{OnAbandoned: dedupe.Rerun})
		keys := map[string]bool{}
		for _, herr := range append(c.attempts, nil) {
			downstream, _ := attemptWith(t, l, herr, strings.Fields(c.steps)...)
			keys[downstream] = true
		}
		if len(keys) != c.keys {
			t.Errorf("%s: got %d different keys, want %d", name, len(keys), c.keys)
		}
	}
}

func TestUSR29_RerunGivesNoKeyWithoutDownstreamMemory(t *testing.T) {
	t.Parallel()
	l, err := dedupe.NewLedger(newRegister(), dedupe.Config{OnAbandoned: dedupe.Rerun})
	if err != nil {
		t.Fatal(err)
	}
	downstream, s := attemptWith(t, l, nil, "pay")
	if downstream != "" || s.State != store.StateReleased {
		t.Errorf("got the key %q and the state %v, want no key and released", downstream, s.State)
	}
	if !errors.Is(s.HandlerErr, dedupe.ErrSetup) || !strings.Contains(s.HandlerErr.Error(), "set DownstreamMemory") {
		t.Errorf("got %v, want an error that names the setting", s.HandlerErr)
	}
}

// The first step took effect and the second was refused. New keys would repeat the first.
func TestUSR15_KeysStayAfterAPartialEffect(t *testing.T) {
	t.Parallel()
	no := errors.New("no")
	for _, herr := range []error{dedupe.Permanent(no), dedupe.NotCommitted(no)} {
		l := newLedger(t, newRegister(), dedupe.Config{OnAbandoned: dedupe.Rerun})
		_, s := attemptWith(t, l, herr, "charge", "payout")
		if s.State != store.StateReleased {
			t.Fatalf("got %v, want released: failed would mean that nothing took effect", s.State)
		}
		attemptWith(t, l, dedupe.RetryWithNewKey(no), "charge")
		if got, _ := attemptWith(t, l, nil, "charge"); got != s.Record.DownstreamKey("charge", 0) {
			t.Error("the charge has a new key, want the one under which it took effect")
		}
	}
}

// A provider may keep its refusals under their keys. If every attempt was refused, a person's release starts anew.
func TestReleaseAfterAttemptsWithoutEffectGivesANewKey(t *testing.T) {
	t.Parallel()
	refused := dedupe.NotCommitted(errors.New("the balance is too low"))
	for _, mode := range []dedupe.Mode{dedupe.Rerun, dedupe.RerunUnlessBegun, dedupe.Reconcile} {
		l := newLedger(t, newRegister(), dedupe.Config{OnAbandoned: mode, AttemptBound: 1})
		first, _ := attemptWith(t, l, refused, "pay")
		redriven, s := attemptWith(t, l, refused, "pay")
		if redriven != first {
			t.Errorf("%v: a redrive got a new key, want the old one", mode)
		}
		override := rules.Override{Action: rules.ActionRelease, Operator: "ann", Reason: "funded", Resend: "ann"}
		rec, err := decision.Override(t.Context(), l, s.Record, override)
		if err != nil || rec.MayHaveEffect {
			t.Errorf("%v: got %v and the doubt %t, want a release without doubt", mode, err, rec.MayHaveEffect)
		}
		if released, _ := attemptWith(t, l, nil, "pay"); released == first {
			t.Errorf("%v: the run after the release has the key that the provider refused", mode)
		}
	}
}
