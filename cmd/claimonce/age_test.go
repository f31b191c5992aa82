package main

import (
	"context"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

const day = 24 * time.Hour

// The window is a day, so that the brokers still have the letters when it is over.
func TestAnOldLetterGoesBackOnlyWhileItHasARecord(t *testing.T) {
	onEachBroker(t, func(s *shop, flags string, send func(string)) {
		s.down = true
		s.change = func(c *consumer.Config) {
			fromTheBody(c)
			c.Ledger.Window, c.AcceptShortWindow = day, "a test"
		}
		send(order("order-kept"))
		send(order("order-declined"))
		s.work(time.Hour)
		<-time.After(2 * day) // The failure expires. The exhausted refund is listed, so its record stays.

		s.down, s.runs = false, map[string]int{}
		s.wantSays("redrive "+flags, "1 to send back", "older than the window")
		s.does("redrive --refused --yes "+flags, 0)
		s.work(time.Minute)
		s.wantState(keyOf("order-kept"), store.StateCompleted)
		consoletest.Equal(s.t, "runs with a record", s.runs["order-kept"], 1)
		// The redrive has carried the time of the first sending, or this message would have looked new.
		consoletest.Equal(s.t, "runs without a record", s.runs["order-declined"], 0)
		s.wantSays("redrive "+flags, "order-declined", deadletter.OlderThanWindow)
	})
}

func TestDoctorRefusesAnOldMessageOnlyWithoutARecord(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		w := newWard(r)
		w.open()
		r.leave("known", false, nil)
		r.leave("late", false, dedupe.NotCommitted(errReset)) // This record may have replaced an expired one.
		ages := map[string]time.Duration{"known": 40 * day, "late": 40 * day, "new": 40 * day, "young": 28 * day}
		for id, age := range ages {
			created := time.Now().Add(-age).Format(time.RFC3339)
			w.send(queue.DefaultKeyAttribute, id, queue.DefaultCreatedAtAttribute, created)
		}
		out := r.does("doctor --sample -t acme "+onSQS, exitFailed)
		if want := "2 of 4 messages would be refused: " + deadletter.OlderThanWindow; !strings.Contains(out, want) {
			t.Errorf("got %s, want %q", out, want)
		}
	})
}

func TestPurgeAndExportLeaveOpenWork(t *testing.T) {
	file := filepath.Join(t.TempDir(), "all.jsonl")
	for _, command := range []string{"purge --yes", "export --unfinished --result --remove " + file} {
		onCall(t, func(t *testing.T, r *rig) {
			payout := func(id string, recovery dedupe.Recovery, bank error) {
				p := consoletest.Payout{Ledger: r.ledger(dedupe.Config{}), Key: keyOf(id), Recovery: recovery}
				p.Deliver(t.Context(), bank)
			}
			payout("completed", ledgertest.Marked(), nil)
			payout("unknown", ledgertest.Marked(), errReset)
			payout("half-done", ledgertest.Marked(), dedupe.NotCommitted(errReset))
			fails := func(context.Context, *dedupe.Operation) (int, error) { return 0, errReset }
			_, _ = dedupe.Do(t.Context(), r.ledger(dedupe.Config{}), keyOf("in-doubt"), []byte("1"),
				dedupe.SameKey(dedupe.Forever), func(ctx context.Context, op *dedupe.Operation) (int, error) {
					return ledgertest.InStep(ctx, op, "pay", func(context.Context, string) (int, error) {
						return fails(ctx, op)
					})
				})
			_, _ = dedupe.Do(t.Context(), r.ledger(dedupe.Config{AttemptBound: 1}), keyOf("exhausted"), []byte("1"),
				dedupe.AtLeastOnce(), fails)

			<-time.After(400 * day)
			r.does(command, 0)
			consoletest.Equal(t, command+": items", len(r.server.Items("claimonce")), 4)
			r.wantState(keyOf("unknown"), store.StateUnknown)
			for _, id := range []string{"half-done", "in-doubt", "exhausted"} {
				r.wantState(keyOf(id), store.StateRetryable)
			}
		})
	}
}
