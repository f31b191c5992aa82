package main

import (
	"bufio"
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/omit"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/bytetest"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
)

// What is archived can be read, results too, and only what has expired leaves the table.
func TestArchiveCopiesBeforeItRemoves(t *testing.T) {
	file := filepath.Join(t.TempDir(), "archive")
	onCall(t, func(t *testing.T, r *rig) {
		big := strings.Repeat("0123456789abcdef", 1000)
		compressing, err := results.New(results.Config{})
		if err != nil {
			t.Fatal(err)
		}
		_, err = ledgertest.Do(t.Context(), r.ledger(dedupe.Config{Results: compressing}), keyOf("big"), []byte("1"),
			func(context.Context, *dedupe.Operation) (string, error) { return big, nil })
		if err != nil {
			t.Fatal(err)
		}
		r.wantSays("inspect big -o refund -t acme --result", big[:64])
		time.Sleep(30 * 24 * time.Hour)
		r.leave("young", false, nil)
		r.leave("lost", true, errReset)
		r.does("archive", exitUsage)
		out := r.does("archive --remove --to "+file, 0)
		if !strings.Contains(out, "2 records copied") || !strings.Contains(out, "1 removed") {
			t.Errorf("got %q", out)
		}
		if n := len(r.server.Items("claimonce")); n != 2 {
			t.Errorf("%d items are left, want young and lost", n)
		}
		f, err := os.Open(file)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = f.Close() }()
		got := map[string]archived{}
		for lines := bufio.NewScanner(f); lines.Scan(); {
			var line archived
			if err := json.Unmarshal(lines.Bytes(), &line); err != nil {
				t.Fatal(err)
			}
			got[line.Key] = line
		}
		a := got["big"]
		if len(got) != 2 || a.State != "completed" || a.Stored == nil ||
			len(a.Stored.Body) == 0 || a.Stored.Size != len(big)+2 {
			t.Errorf("got %+v, want both, the large result too", got)
		}
	})
}

// What never expires, since its keys were voided, is left without its result, which the archive has, and answers
// duplicates as before.
func TestArchiveStripsWhatNeverExpires(t *testing.T) {
	file := filepath.Join(t.TempDir(), "archive")
	onCall(t, func(t *testing.T, r *rig) {
		l := r.ledger(dedupe.Config{})
		for id, size := range map[string]int{"small": 10, "large": 5000} {
			r.leave(id, true, errReset)
			c, err := engine.Take(t.Context(), ledgertest.Engine(l), keyOf(id),
				engine.TakeOptions{For: time.Minute, Voids: true})
			if err != nil {
				t.Fatal(err)
			}
			if _, err = c.Resolve(t.Context(), rules.Resolve{To: store.StateRetryable}); err != nil {
				t.Fatal(err)
			}
			res := &dedupe.Result{Status: 200, Body: bytetest.Noise(size)}
			_, err = decision.Resolve(t.Context(), l, r.wantState(keyOf(id), store.StateRetryable), "ann", "paid",
				store.StateCompleted, res)
			if err != nil {
				t.Fatal(err)
			}
		}
		items := func() int { return len(r.server.Items("claimonce")) }
		out := r.does("archive --remove --to "+file, 0)
		if !strings.Contains(out, "2 records copied") || strings.Contains(out, "without") || items() != 2 {
			t.Errorf("got %q and %d items, want nothing taken out within the window", out, items())
		}
		time.Sleep(30 * 24 * time.Hour)
		if out := r.does("archive --remove --to "+file,
			0); !strings.Contains(out, "2 that never expire are left without") || items() != 2 {
			t.Errorf("got %q and %d items, want both left without results", out, items())
		}
		if out := r.does("archive --remove --to "+file, 0); !strings.Contains(out, "0 records copied") ||
			strings.Contains(out, "without") {
			t.Errorf("again: got %q, want nothing to do", out)
		}
		for _, id := range []string{"small", "large"} {
			rec := r.wantState(keyOf(id), store.StateCompleted)
			res, err := l.Result(t.Context(), rec)
			if err != nil || res.Omitted != omit.Archived || res.Status != 200 || rec.Generation != 1 {
				t.Errorf("%s: generation %d, result %+v, %v", id, rec.Generation, res, err)
			}
		}
	})
}
