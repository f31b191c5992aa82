package main

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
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
			consoletest.Equal(t, id+" is imported", rec.Imported, id == "lost")
		}
		if kept := time.Until(r.wantState(keyOf("lost"), store.StateCompleted).ExpiresAt); kept < 29*24*time.Hour {
			t.Errorf("the record is kept for %v, want 29 days", kept)
		}
	})
}

func TestImportAsFailedClosesEachKeyThatIsNotCompleted(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		r.leave("done", true, nil)
		r.leave("unknown", true, errReset)
		r.leave("waiting", true, dedupe.NotCommitted(errReset))
		r.leave("declined", true, dedupe.Permanent(errReset))
		r.input = "done\nlost\nunknown\nwaiting\ndeclined\n"
		const line = "import -o refund -t acme --failed --reason declined -"
		r.does(line, exitRefused)
		r.does("terminate unknown -o refund -t acme --verified --reason not~booked --yes", exitDone)
		_, script, _ := r.run(line + " --yes")
		r.runScript(script)
		r.does(line, exitDone)
		r.does("inspect lost -o refund -t acme", exitDone)
		r.golden("import-failed")
		r.wantState(keyOf("done"), store.StateCompleted)
		for _, id := range []string{"lost", "unknown", "waiting", "declined"} {
			r.wantState(keyOf(id), store.StateTerminated)
		}
	})
}

// After a restore, the letters are older than the imported records. That is no reason to let them run.
func TestALetterFromBeforeTheImportOfItsFailureStays(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		s := openShop(r)
		s.put(s.queue+"-dlq", "1", deadletter.AttributeReason, deadletter.Permanent,
			deadletter.AttributeIdentity, `{"operation":"refund","tenant":"acme","key":"order-1"}`)
		r.input = "order-1\n"
		r.does("import -o refund -t acme --failed --reason declined --yes -", exitDone)
		out := r.does("redrive -o refund --queue refunds --yes", exitRefused)
		if want := "it is terminated (declined)"; !strings.Contains(out, want) {
			t.Errorf("got %q, want %q", out, want)
		}
		consoletest.Equal(t, "dead letters", s.dead(), 1)
		r.wantState(keyOf("order-1"), store.StateTerminated)
	})
}

func TestAKeyImportedAsFailedRunsOnlyAfterAPersonAllowsIt(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		s := openShop(r)
		r.input = "order-1\n"
		r.does("import -o refund -t acme --failed --reason declined --yes -", exitDone)
		s.send("order-1")
		s.work(time.Minute)
		r.does("redrive -o refund --queue refunds --yes", exitRefused)
		s.work(time.Minute)
		consoletest.Equal(t, "runs", s.runs["order-1"], 0)
		consoletest.Equal(t, "dead letters", s.dead(), 1)

		r.does("allow-retry order-1 -o refund -t acme --resend redrive --reason owed --yes"+r.seen("order-1"), exitDone)
		r.does("redrive -o refund --queue refunds --yes", exitDone)
		s.work(time.Minute)
		consoletest.Equal(t, "runs", s.runs["order-1"], 1)
		consoletest.Equal(t, "imported", r.wantState(keyOf("order-1"), store.StateCompleted).Imported, false)
	})
}

func TestAPaidListOverrulesAnImportedFailure(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		s := openShop(r)
		r.input = "order-1\n"
		const line = "import -o refund -t acme --reason restored --yes -"
		r.does(line+" --failed", exitDone)
		_, script, _ := r.run(line)
		r.runScript(script)
		r.does(line, exitDone)
		s.send("order-1")
		s.work(time.Minute)
		consoletest.Equal(t, "runs and dead letters", s.runs["order-1"]+s.dead(), 0)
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
		r.does(retry+r.seen("order-1"), exitRefused)
		r.does("terminate order-1 -o refund -t acme --verified --reason mistake --yes", exitDone)
		r.does(retry+r.seen("order-1"), exitDone)
		s.send("order-1")
		s.work(time.Minute)
		consoletest.Equal(t, "runs", s.runs["order-1"], 1)
	})
}

// Whoever finds no payment at the time of the import would conclude that there is none, and consent to a second one.
func TestTerminateDoesNotDateAPaymentByItsImport(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		r.input = "order-1\n"
		const key = " order-1 -o refund -t acme --reason mistake --yes"
		r.does("import -o refund -t acme --reason restored --yes -", exitDone)
		for range 2 { // In the second round, a retry has been allowed and taken back.
			wantTexts(t, r.does("terminate"+key, exitRefused), "the time before the import")
			r.does("terminate --verified"+key, exitDone)
			r.does("allow-retry --resend shop"+key+r.seen("order-1"), exitDone)
			r.does("resolve"+key, exitDone)
		}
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

// With a default operation, resolve would take an id for a key too. A customer can choose such a key.
func TestAKeyThatLooksLikeAnIDDoesNotBlockTheClosingCommand(t *testing.T) {
	onCall(t, func(_ *testing.T, r *rig) {
		r.leave("unknown", true, errReset)
		r.leave(keyOf("unknown").StoreID(), true, nil)
		r.env["CLAIMONCE_OPERATION"], r.env["CLAIMONCE_TENANT"] = "refund", "acme"
		r.input = "unknown\n"
		_, script, _ := r.run("import --reason restored --yes -")
		r.runScript(script)
		r.does("import --reason restored -", exitDone)
	})
}

// A worker spells the id 50%off of a body as 50%25off, and would not find a record under the first spelling.
func TestImportRefusesASpellingThatTheWorkerMayNotUse(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		for list, says := range map[string]string{
			"50%off\n":                  "%25",
			"a~b\n":                     "%7E",
			"order#17\n":                "%23",
			"tenant,key\nشركة,a\n":      "%D8%B4",
			"tenant,key\n\"acme \",a\n": "space",
		} {
			r.input = list
			if code, _, errs := r.run("import -o refund --reason old -"); code != exitFailed ||
				!strings.Contains(errs, says) {
				t.Errorf("%q: got exit %d and %q, want a refusal with %q", list, code, errs, says)
			}
		}
		r.input = "tenant,key\n\"acme \",50%off\n"
		r.wantSays("import -o refund --reason old --exact-tenants --key-characters % -", `"50%off"`, `"acme "`)
	})
}

// fullLimit lets no tenant make a key.
type fullLimit struct{ made int }

func (*fullLimit) Free(string) bool { return false }

func (l *fullLimit) Made(string) { l.made++ }

func (*fullLimit) Reserve(string, time.Duration) (time.Duration, bool) { return time.Hour, false }

func TestAnImportedKeyIsADuplicateUnderEachSettingOfTheClaim(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		readFirst, err := dynamo.New(dynamodb.NewFromConfig(r.aws()), "claimonce", dynamo.Config{ReadFirst: true})
		if err != nil {
			t.Fatal(err)
		}
		s, limit := openShop(r), &fullLimit{}
		r.input = "order-1\n"
		r.does("import -o refund -t acme --reason restored --yes -", exitDone)
		for name, change := range map[string]func(*consumer.Config){
			"ReadFirst": func(cfg *consumer.Config) { cfg.Store = readFirst },
			"KeyLimit":  func(cfg *consumer.Config) { cfg.KeyLimit = limit },
			"Secret":    func(cfg *consumer.Config) { cfg.Ledger.Fingerprint.Secret = []byte(strings.Repeat("s", 32)) },
		} {
			s.change = change
			s.send("order-1")
			s.work(time.Minute)
			consoletest.Equal(t, name+": runs", s.runs["order-1"], 0)
			consoletest.Equal(t, name+": messages", len(s.server.Messages("refunds"))+s.dead(), 0)
		}
		consoletest.Equal(t, "keys counted as new", limit.made, 0)
	})
}

// docs/keys.md says that the command line needs no flags for such keys.
func TestKeysFromABodyAreImportedWithoutFlags(t *testing.T) {
	onEachBroker(t, func(s *shop, flags string, send func(string)) {
		s.change = fromTheBody
		s.input = "ann@example.com/1\ncaf%C3%A9%201\n"
		s.does("import -o refund -t acme --reason restored --yes -", exitDone)
		for _, id := range []string{"ann@example.com/1", "café 1", "new"} {
			send(order(id))
		}
		s.work(time.Minute)
		if len(s.runs) != 1 || s.runs["new"] != 1 {
			s.t.Errorf("got the runs %v, want only that of the new key", s.runs)
		}
		if _, out, errs := s.run("redrive --json " + flags); out != "" {
			s.t.Errorf("got %s%s, want no dead letter", out, errs)
		}
	})
}

func TestImportWritesOnlyInTheActiveRegion(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		old := r.aws()
		old.Region = "eu-central-1"
		table, err := dynamo.New(dynamodb.NewFromConfig(old), "claimonce", dynamo.Config{})
		if err = errors.Join(err, table.Activate(t.Context())); err != nil {
			t.Fatal(err)
		}
		r.env["CLAIMONCE_AUDIT_TABLE"] = "trail"
		r.does("table create", exitDone)
		r.arn = "arn:aws:sts::123456789012:assumed-role/operator/ann" // A local server has no fence.
		r.input = "order-1\n"
		const line = "import -o refund -t acme --reason failover --yes -"
		if out := r.does(line, exitFailed); !strings.Contains(out, "start no worker yet") {
			t.Errorf("got %q, want the import stopped", out)
		}
		r.does("table activate --yes --reason down", exitDone)
		r.does(line, exitDone)
		r.arn = ""
		s := openShop(r)
		s.send("order-1")
		s.work(time.Minute)
		consoletest.Equal(t, "runs and messages", s.runs["order-1"]+len(s.server.Messages("refunds"))+s.dead(), 0)
		_, printed := r.export("--result --remove", "all.jsonl")
		if !strings.Contains(printed, "Wrote 1 record ") {
			t.Errorf("got %q, want the record without the region's item", printed)
		}
	})
}
