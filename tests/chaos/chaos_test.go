package main

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
)

func TestVerdictWaitsForAnUnknownOutcomeInAnyShard(t *testing.T) {
	t.Parallel()
	timeOut := func(context.Context, *dedupe.Operation) (int, error) { return 0, errors.New("timeout") }
	for _, id := range []string{"a", "b", "c"} { // Records are sharded by key, and "b" is not in the first shard.
		synctest.Test(t, func(t *testing.T) {
			bed := testbed{store: emptyTable(t)}
			if !bed.isAttentionIndexEmpty(t.Context()) {
				t.Fatal("a new table has a record that needs attention")
			}
			cfg := dedupe.Config{Logger: slog.New(slog.DiscardHandler)}
			client := dedupetest.NewClient(t, bed.store, dedupe.AtMostOnce(), cfg)
			_, err := dedupetest.Do(t.Context(), client, dedupe.Key{Operation: "refund", ID: id}, []byte(`{}`), timeOut)
			if bed.isAttentionIndexEmpty(t.Context()) {
				t.Errorf("key %s: attention index is empty after error %v, want one record", id, err)
			}
		})
	}
}

func TestRunFailsIfAWorkerCrashesOrWorkIsLeft(t *testing.T) {
	t.Parallel()
	if err := (runResult{}).checkGuarantees(); err != nil {
		t.Errorf("a run without violations failed: %v", err)
	}
	for want, r := range map[string]runResult{
		"signal: hangup": {Crashes: []string{"signal: hangup"}},
		"not drained":    {DrainErr: errors.New("not drained")},
	} {
		if err := r.checkGuarantees(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error is %v, want it to contain %q", err, want)
		}
	}
}
