package main

import (
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/store"
)

// runScript runs the commands that import has printed.
func (r *rig) runScript(script string) {
	r.t.Helper()
	for line := range strings.Lines(script) {
		args, err := words(strings.TrimSpace(line))
		if err != nil {
			r.t.Fatal(err)
		}
		if code, _, errs := r.runArgs(r.t.Context(), args); code != exitDone {
			r.t.Fatalf("%s: exit %d\n%s", line, code, errs)
		}
	}
}

func TestImportRecordsNewKeysAndNamesTheUnfinishedOnes(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		r.leave("done", true, nil)
		r.leave("unknown", true, errReset)
		r.leave("waiting", true, dedupe.NotCommitted(errReset))
		r.leave("declined", true, dedupe.Permanent(errReset))
		r.input = "done\nlost\nunknown\nwaiting\ndeclined\n"
		const line = "import -o refund -t acme --reason ann's~restore -"
		before := r.standing()
		r.does(line, exitRefused)
		r.does(line+" --json", exitRefused)
		if r.standing() != before {
			t.Error("a preview has changed the table")
		}
		code, script, _ := r.run(line + " --yes")
		consoletest.Equal(t, "exit code", code, exitRefused)
		r.runScript(script)
		r.does(line+" --yes", exitDone)
		r.does("inspect lost -o refund -t acme", exitDone)
		r.golden("import")

		for id := range strings.FieldsSeq(r.input) {
			rec := r.wantState(keyOf(id), store.StateCompleted)
			consoletest.Equal(t, id+" is imported", rec.Imported(), id == "lost")
		}
		if kept := time.Until(r.wantState(keyOf("lost"), store.StateCompleted).ExpiresAt); kept < 29*24*time.Hour {
			t.Errorf("the record is kept for %v, want 29 days", kept)
		}
	})
}

func TestImportRefusesAListThatWouldProtectNothing(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		before := r.standing()
		for _, c := range []struct {
			flags, list, says string
			code              int
		}{
			{"--reason x", "a\n", "--operation", exitUsage},
			{"-o refund", "a\n", "--reason", exitUsage},
			{"-o refund --reason x --window 7d", "a\n", "29d", exitUsage},
			{"-o refund --reason x", "\n", "has no keys", exitUsage},
			{"-o refund --reason x", "", "nothing was paid, you need no import", exitUsage},
			{"-o refund --reason x", "tenant,key,steps\nacme,a,pay\n", "compare --keys", exitUsage},
			{"-o refund --reason x", "a\nacme,b\n", "line 2", exitFailed},
			{"-o refund --reason x -t acme", "tenant,key\nacme,a\nother,b\n", "line 3", exitFailed},
		} {
			r.input = c.list
			if out := r.does("import - --yes "+c.flags, c.code); !strings.Contains(out, c.says) {
				t.Errorf("%s with %q: got %q, want %q", c.flags, c.list, out, c.says)
			}
		}
		if r.standing() != before {
			t.Error("a refused import has changed the table")
		}
	})
}

func TestWorkerAnswersAnImportedKeyUntilAPersonTakesItBack(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		s := openShop(r)
		r.input = "tenant,key\nacme,order-1\n"
		r.does("import -o refund --reason restored --yes -", exitDone)
		s.send("order-1")
		s.work(time.Minute)
		consoletest.Equal(t, "runs", s.runs["order-1"], 0)
		consoletest.Equal(t, "messages", len(s.server.Messages("refunds"))+s.dead(), 0)
		r.wantSays("list --state completed", "order-1")

		const retry = "allow-retry order-1 -o refund -t acme --reason mistake --resend shop --yes"
		r.does(retry, exitRefused)
		r.does(retry+" --second-effect", exitDone)
		s.send("order-1")
		s.work(time.Minute)
		consoletest.Equal(t, "runs", s.runs["order-1"], 1)
	})
}

// A record cannot know that it comes from a backup.
func TestAdviceToRunAgainWarnsOfARestore(t *testing.T) {
	onCall(t, func(_ *testing.T, r *rig) {
		r.leave("unknown", true, errReset)
		r.leave("declined", true, dedupe.Permanent(errReset))
		r.leave("allowed", true, errReset)
		r.does("allow-retry allowed -o refund -t acme --reason unpaid --yes", exitDone)
		for _, id := range []string{"unknown", "declined", "allowed"} {
			r.wantSays("inspect -o refund -t acme "+id, "docs/restore.md")
		}
	})
}
