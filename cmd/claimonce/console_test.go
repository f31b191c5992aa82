package main

import (
	"context"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/internal/testkit/policytest"
	"github.com/claimonce/claimonce/ops/console"
	"github.com/claimonce/claimonce/store"
)

// serve stands in for [console.Serve].
func (r *rig) serve(ctx context.Context, _ string, cfg console.Config, ready func(string)) error {
	c, err := console.New(cfg)
	if err != nil {
		return err
	}
	defer func() {
		if err := c.Close(ctx); err != nil {
			r.t.Error(err)
		}
	}()
	ready("http://localhost/")
	if r.visit != nil {
		r.visit(consoletest.NewTab(r.t, c))
	}
	return nil
}

// console runs the command with these flags for as long as visit takes.
func (r *rig) console(flags string, visit func(b consoletest.Page)) {
	r.t.Helper()
	r.visit = visit
	r.wantSays("console "+flags, "http://localhost/\n")
}

func previewRedrive(b consoletest.Page) consoletest.Page {
	return b.Get("letters").Press("Look at up to 50").Press("Preview the redrive")
}

func TestTheConsoleRedrivesOnSQS(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		s := openShop(r)
		s.finderGivesUp()
		s.down = true
		s.send("order-lost")
		s.send("order-1")
		s.work(time.Hour)
		s.down = false
		r.console("--decide -o refund -t acme --queue refunds", func(b consoletest.Page) {
			b.Get("").Reads(" 0 waiting 0 in flight 2 dead letters")
			previewRedrive(b).Press("Redrive", "reason=fixed").Reads("Done")
			time.Sleep(time.Minute)
			b.Get("").Reads(" 1 waiting 0 in flight 1 dead letter") // The held letter still counts.
		})
		r.wantSays("redrive -o refund -t acme --queue refunds", "0 to send back, 1 stay") // It was handed back.
		s.work(time.Minute)
		r.wantState(keyOf("order-1"), store.StateCompleted)
	})
}

// The first letter is a stub, so it stays and holds the group's offset back. The count must still fall.
func TestTheConsoleRedrivesOnKafka(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		client, brokers := openTopics(r, "refunds", "refunds.dead")
		r.produceDeadLetter(client, "order-0", deadletter.Exhausted, kgo.RecordHeader{Key: deadletter.AttributeStub})
		r.produceDeadLetter(client, "order-1", deadletter.Exhausted)
		flags := "-o refund --topic refunds --dead-letters refunds.dead --brokers " + brokers
		r.console(flags+" --group workers --decide", func(b consoletest.Page) {
			b.Get("").Reads(" 0 waiting 2 dead letters")
			if groups, err := kadm.NewClient(client).ListGroups(t.Context()); err != nil || len(groups) != 0 {
				t.Errorf("got the groups %v, %v, want counting to join none", groups, err)
			}
			previewRedrive(b).Press("Redrive", "reason=fixed").Reads("Done")
			time.Sleep(time.Minute) // A periodic commit passes. The last commit must still record the redrive.
		})
		r.wantSays("redrive "+flags, "0 to send back, 1 stay")
		r.console(flags+" --group workers", func(b consoletest.Page) { b.Get("").Reads(" 1 waiting 1 dead letter") })
		r.wantRedriven(client, "order-1")
	})
}

func TestConsoleAndCommandLineDecideAlike(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		r.env["CLAIMONCE_AUDIT_TABLE"] = "trail"
		r.does("table create", 0)
		r.arn = "arn:aws:sts::123456789012:assumed-role/operator/ann"
		r.wantSameDecisions()
		r.wantSays("decisions", r.arn)
		r.wantSays("decisions -o other", "no decisions")
		time.Sleep(25 * time.Hour)
		r.wantSays("decisions", "no decisions")
		r.wantSays("decisions --since 2d --json", `"reason":"ticket 4711"`)
	})
}

// wantSameDecisions resolves one operation by command and one in the console, and compares their audit entries.
func (r *rig) wantSameDecisions() {
	r.t.Helper()
	r.leave("typed", true, errReset)
	r.does("resolve typed -o refund -t acme --skip-steps --reason ticket~4711 --yes", 0)
	r.leave("clicked", true, errReset)
	r.console("--decide", func(b consoletest.Page) {
		b.Get("").Press(consoletest.AllDone).Press("Resolve", "reason=ticket 4711").Reads("Done")
		b.Get("decisions").Reads("ann", "ticket 4711")
		b.Get("search?q=4:acme6:refundclicked").Reads("It took effect.", "ticket 4711")
	})
	r.wantState(keyOf("clicked"), store.StateCompleted)
	entries := func(id string) string {
		pattern := keyOf(id).Hash() + "(.*)"
		lines := regexp.MustCompile(pattern).FindAllString(r.does("decisions", 0), -1)
		return strings.ReplaceAll(strings.Join(lines, "\n"), keyOf(id).Hash(), "")
	}
	if got, want := entries("clicked"), entries("typed"); got != want || strings.Count(want, "by ann") != 2 {
		r.t.Errorf("the console left\n%s\nwant the two entries of the command\n%s", got, want)
	}
}

// The viewer's policy is what the read-only console and the reading commands call.
func TestPolicyOfTheViewer(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		openShop(r)
		r.leave("lost", true, errReset)
		r.env["CLAIMONCE_AUDIT_TABLE"] = "trail"
		r.does("table create", 0)
		r.server.ResetCalls()
		r.console("-o refund -t acme --queue refunds", func(b consoletest.Page) {
			for _, page := range []string{"", "work", "letters", "decisions", "search?q=lost"} {
				b.Get(page).Reads()
			}
			for _, action := range []string{"decide", "look", "redrive"} {
				consoletest.Equal(t, action, b.Send(http.MethodPost, action, nil).Status, http.StatusForbidden)
			}
		})
		for _, line := range []string{"list --attention", "inspect 4:acme6:refundlost", "decisions"} {
			r.does(line, 0)
		}
		policytest.Compare(t, "viewer", r.server.Calls(), resources, *rewrite)
	})
}
