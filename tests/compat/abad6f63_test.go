package compat_test

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/testdiff"
	"github.com/claimonce/claimonce/store"
)

func readAbad6f63[T any](t *testing.T, name string) (v T) {
	t.Helper()
	data, err := os.ReadFile("abad6f63/" + name)
	noError(t, err)
	noError(t, json.Unmarshal(data, &v))
	return v
}

// pinnedPayouts is a table and a bank as a worker left them. Each payout has the steps "pay" and "book".
type pinnedPayouts struct {
	Items   []json.RawMessage
	History map[string][]store.HistoryEntry // by key
	Paid    []string                        // "KEY STEP DOWNSTREAM-KEY" for each request that took effect
}

func (p *pinnedPayouts) find(_ context.Context, q reconcile.Query) (id string, found bool, _ error) {
	if slices.ContainsFunc(p.Paid, func(paid string) bool { return strings.HasSuffix(paid, " "+q.DownstreamKey) }) {
		return "tr-1", true, nil
	}
	return "", false, nil
}

func (p *pinnedPayouts) handle(ctx context.Context, op *dedupe.Operation) (id string, err error) {
	for _, step := range []string{"pay", "book"} {
		id, err = dedupe.Step(ctx, op, step, func(_ context.Context, key string) (string, error) {
			p.Paid = append(p.Paid, op.Key().ID+" "+step+" "+key)
			return "tr-1", nil
		})
		if err != nil {
			break
		}
	}
	return id, err
}

func (p *pinnedPayouts) stepsPaid(id string) (steps []string) {
	for _, paid := range p.Paid {
		if fields := strings.Fields(paid); fields[0] == id {
			steps = append(steps, fields[1])
		}
	}
	return steps
}

func TestPayoutsOfAbad6f63FinishOnceAndKeepTheirHistory(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		pinned := readAbad6f63[pinnedPayouts](t, "payouts.json")
		cfg := dedupe.Config{ReconcileGroup: "payouts", Logger: slog.New(slog.DiscardHandler)}
		client := newClient(t, pinned.Items, cfg)
		recovery := reconcile.Lookup(2*time.Minute,
			reconcile.Step("pay", pinned.find), reconcile.Step("book", pinned.find))
		for id, want := range map[string]string{
			"found": "completed [pay book]", "retried": "completed [pay book]", "waiting": "completed [pay book]",
			"exhausted": "completed [pay book]", "declined": "failed []", "terminated": "terminated [pay]",
			"unknown-paid": "completed [pay book]", "unknown-unpaid": "completed [pay book]",
		} {
			key := dedupe.Key{Operation: "payout", ID: id}
			for range 3 { // Any failure shows up in the record.
				time.Sleep(2 * time.Hour)
				_, _ = dedupe.Do(t.Context(), client, key, fmt.Appendf(nil, `{"id":%q}`, id), recovery, pinned.handle)
			}
			rec, err := engine.FromClient(client).Load(t.Context(), key)
			noError(t, err)
			if got := fmt.Sprint(rec.State, " ", pinned.stepsPaid(id)); got != want {
				t.Errorf("%s: got %s (%s), want %s", id, got, rec.Reason, want)
			}
			old := pinned.History[id]
			if diff := testdiff.Diff(rec.History[:min(len(old), len(rec.History))], old); len(old) == 0 || diff != "" {
				t.Errorf("%s: the history does not begin with the %d pinned entries %s", id, len(old), diff)
			}
		}
	})
}

func TestDeadLettersOfAbad6f63AreRedrivenUnderTheirOwnIDs(t *testing.T) {
	t.Parallel()
	wantPinnedIDs(t, readAbad6f63[[]delivery](t, "dead-letters.json"))
}
