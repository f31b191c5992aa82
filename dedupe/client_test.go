package dedupe_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/fingerprint"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
)

func TestConfigDefaults(t *testing.T) {
	t.Parallel()
	want := rules.Rules{
		Window: 29 * 24 * time.Hour, Lease: time.Minute, MaxClockSkew: 5 * time.Second,
		MaxAttempts: 50, AttentionAfter: 24 * time.Hour,
	}
	client, err := dedupe.NewClient(newMapStore(), dedupe.Config{})
	if err != nil {
		t.Fatal(err)
	}
	if got := dedupetest.EngineOf(client).Rules(); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// NewClient reports all configuration problems in a single error, including conflicts between settings.
func TestConfigReportsEveryProblem(t *testing.T) {
	t.Parallel()
	_, err := dedupe.NewClient(nil, dedupe.Config{
		Window: -1, Lease: -1, MaxClockSkew: time.Second, MaxAttempts: -1, MaxResultBytes: -1,
		ReplayHeaders: []string{"set-cookie", "Keep-Alive"},
		Fingerprint:   fingerprint.Config{Select: "no slash"},
	})
	if err == nil {
		t.Fatal("NewClient succeeded, want an error")
	}
	for _, name := range []string{
		"store is nil", "Window is", "Lease is", "MaxClockSkew is", "MaxAttempts",
		"MaxResultBytes", "set-cookie", "Keep-Alive", "fingerprint",
	} {
		if !strings.Contains(err.Error(), name) {
			t.Errorf("the error does not mention %q: %v", name, err)
		}
	}
}

// NewClient rejects settings that would make a healthy owner lose its lease or the deduplication window expire too
// soon.
// Reported elsewhere: a reaper killed healthy jobs with slow heartbeats. https://github.com/hurttlocker/o8/issues/1585
func TestConfigValidatesLeaseWindowAndClockSkew(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		cfg dedupe.Config
		ok  bool
	}{
		"shortest lease":                    {dedupe.Config{Lease: time.Second}, true},
		"window equal to lease and margins": {dedupe.Config{Window: 70 * time.Second}, false},
		"window above lease and margins":    {dedupe.Config{Window: 71 * time.Second}, true},
		"skew margin below two seconds":     {dedupe.Config{MaxClockSkew: 2*time.Second - 1}, false},
		"smallest skew margin":              {dedupe.Config{MaxClockSkew: 2 * time.Second}, true},
		"lease too short to renew":          {dedupe.Config{Lease: time.Second - 1}, false},
	} {
		if _, err := dedupe.NewClient(newMapStore(), c.cfg); (err == nil) != c.ok {
			t.Errorf("%s: got %v, want ok %v", name, err, c.ok)
		}
	}
}

func TestStateAndModeNamesRoundTrip(t *testing.T) {
	t.Parallel()
	for s := store.StateAbsent; s <= store.StateTerminated; s++ {
		if got, ok := store.ParseState(s.String()); !ok || got != s {
			t.Errorf("state %d: %q does not parse", s, s)
		}
	}
	for m := store.Rerun; m <= store.NoRerun; m++ {
		if got, ok := store.ParseRecoveryMode(m.String()); !ok || got != m {
			t.Errorf("mode %d: %q does not parse", m, m)
		}
	}
	for s := store.StepStarted; s <= store.StepDeclined; s++ {
		if got, ok := store.ParseStepState(s.String()); !ok || got != s {
			t.Errorf("step state %d: %q does not parse", s, s)
		}
	}
	for _, bad := range []string{"", "invalid", "Completed", "IN_PROGRESS"} {
		if _, ok := store.ParseState(bad); ok {
			t.Errorf("state %q was accepted", bad)
		}
		if _, ok := store.ParseRecoveryMode(bad); ok {
			t.Errorf("mode %q was accepted", bad)
		}
	}
	names := []string{
		(store.StateTerminated + 1).String(), (store.NoRerun + 1).String(),
		outcome.Outcome(0).String(), outcome.Outcome(99).String(),
		rules.ReleaseCause(0).String(), rules.OverrideAction(0).String(),
	}
	for i, name := range names {
		if name != "invalid" {
			t.Errorf("out-of-range value %d has the name %q, want invalid", i, name)
		}
	}
	seen := map[string]bool{}
	for o := outcome.Claimed; o <= outcome.NotAllowed; o++ {
		seen[o.String()] = true
	}
	for c := rules.CausePlainError; c <= rules.CauseWithdrawn; c++ {
		seen[c.String()] = true
	}
	for a := rules.ActionAllowRetry; a <= rules.ActionImport; a++ {
		seen[a.String()] = true
	}
	if len(seen) != 12+4+4 {
		t.Errorf("names are missing or duplicated: %v", seen)
	}
}

func TestOutboxChangesOnlyAnInvalidKey(t *testing.T) {
	t.Parallel()
	cfg := new(fakeSender).DedupeConfig()
	client := newClient(t, newMapStore(), dedupe.AtLeastOnce(), cfg)
	report := inHandler(t, client, func(ctx context.Context, op *dedupe.Operation) error {
		return errors.Join(
			outbox.Send(ctx, op, dedupe.OutboxMessage{To: "mails", Key: "order/17"}),
			outbox.Send(ctx, op, dedupe.OutboxMessage{To: "mails", Key: "order\t17"}),
		)
	})
	if report.Record.Outbox.Count != 2 {
		t.Fatalf("got %d messages, want 2", report.Record.Outbox.Count)
	}
	sent := report.Record.Result.OutboxMessages
	if sent[0].Key != "order/17" || !strings.HasPrefix(sent[1].Key, "order_17.sha256-") {
		t.Errorf("got keys %s and %s, want only the second to be rewritten", sent[0].Key, sent[1].Key)
	}
}

func TestObserversCallsEachInOrderAndSkipsNil(t *testing.T) {
	t.Parallel()
	var told []string
	f := func(name string) func(context.Context, dedupe.Transition) {
		return func(_ context.Context, o dedupe.Transition) { told = append(told, fmt.Sprint(name, o.Event)) }
	}
	dedupe.Observers(f("a "), nil, f("b "))(t.Context(), dedupe.Transition{Event: "claim"})
	if got := strings.Join(told, ", "); got != "a claim, b claim" {
		t.Errorf("got observer calls %s, want a and then b", got)
	}
}
