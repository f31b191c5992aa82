package main

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/store"
)

func TestTailTellsWhatChanges(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		r.leave("k", true, errReset)
		ctx, stop := context.WithCancel(t.Context())
		over := make(chan string)
		go func() {
			_, out, _ := r.runIn(ctx, "tail")
			over <- out
		}()
		time.Sleep(65 * time.Second)
		_, err := decision.Resolve(t.Context(), r.ledger(dedupe.Config{}),
			r.wantState(keyOf("k"), store.StateUnknown), "ann", "paid", store.StateCompleted, nil)
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		stop()
		want := "00:00:00  4:acme6:refundk needs a person: unknown connection reset?[2J\n" +
			"00:01:10  4:acme6:refundk left the list: completed \n"
		if out := <-over; out != want {
			t.Errorf("got %q, want %q", out, want)
		}
	})
}

func TestTailReadsATrail(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		r.leave("k", true, errReset)
		r.does("resolve k -o refund -t acme --skip-steps --reason paid --yes", 0)
		trail, err := os.ReadFile(filepath.Join(r.env["XDG_STATE_HOME"], "claimonce", "audit.jsonl"))
		if err != nil {
			t.Fatal(err)
		}
		r.input = "torn\n" + string(trail)
		start := "2000-01-01 00:00:00  acme  refund  " + keyOf("k").Hash() + "  "
		want := start + "resolve  intended  by ann:  paid\n" + start + "decided  unknown → completed  by ann:  paid\n"
		if out := r.does("tail -", 0); out != want {
			t.Errorf("got %q, want %q", out, want)
		}
		if out := r.does("tail - -o other", 0); out != "" {
			t.Errorf("got %q of another operation", out)
		}
	})
}
