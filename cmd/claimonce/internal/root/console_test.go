package root_test

import (
	"context"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/internal/testkit/iamtest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/ops/console"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

// serve stands in for [console.Serve]. Unlike Serve, it hides whatever may be outside the scope.
func (h *harness) serve(ctx context.Context, _ string, cfg console.Config, ready func(string)) error {
	c, err := console.New(cfg)
	if err != nil {
		return err
	}
	defer func() {
		if err := c.Close(ctx); err != nil {
			h.t.Error(err)
		}
	}()
	ready("http://localhost/")
	if h.visit != nil {
		h.visit(consoletest.NewTab(h.t, c))
	}
	return nil
}

// console runs the console command with the given flags, calls visit, and then shuts the console down.
func (h *harness) console(flags string, visit func(b consoletest.BrowserPage)) {
	h.t.Helper()
	h.visit = visit
	h.wantText("console "+flags, "http://localhost/\n")
}

func previewRedrive(b consoletest.BrowserPage) consoletest.BrowserPage {
	return b.Get("deadletters").Submit("Poll for messages").Submit("Preview the redrive")
}

func TestTheConsoleWorksFromAnotherContinent(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.server.Inject(awstest.Delay("Query", 200*time.Millisecond, 0))
		h.console("", func(b consoletest.BrowserPage) { b.Get("").WantText("No operation needs you") })
	})
}

func TestTheConsoleRedrivesOnSQS(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		s := newRefundApp(h)
		s.lookupGivesUp()
		s.down = true
		s.send("order-lost")
		s.send("order-1")
		s.work(time.Hour)
		s.down = false
		h.console("--decide -o refund --queue refunds", func(b consoletest.BrowserPage) {
			b.Get("").WantText(" 0 waiting 0 in flight 2 dead letters")
			previewRedrive(b).Submit("Redrive", "reason=fixed").WantText("Done")
			time.Sleep(time.Minute)
			b.Get("").WantText(" 1 waiting 0 in flight 1 dead letter") // The skipped one still counts.
		})
		// The console released the skipped dead letter, so the CLI can receive it.
		h.wantText("redrive -o refund -t acme --queue refunds", "0 to redrive, 1 to skip")
		s.work(time.Minute)
		h.wantState(keyOf("order-1"), store.StateCompleted)
	})
}

// The first dead letter is a stub that cannot be redriven, so the group's offset cannot advance past it. The
// dead-letter count must still drop when the second one is redriven.
func TestTheConsoleRedrivesOnKafka(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		client, brokers := openTopics(h, "refunds", "refunds.dead")
		h.produceDeadLetter(client, "order-0", deadletter.Exhausted, kgo.RecordHeader{Key: deadletter.AttributeStub})
		h.produceDeadLetter(client, "order-1", deadletter.Exhausted)
		flags := "-o refund --topic refunds --dead-letters refunds.dead --brokers " + brokers
		h.console(flags+" --default-operation refund --group workers --decide", func(b consoletest.BrowserPage) {
			b.Get("").WantText(" 0 waiting 2 dead letters")
			if groups, err := kadm.NewClient(client).ListGroups(t.Context()); err != nil || len(groups) != 0 {
				t.Errorf("got consumer groups %v, %v, want none because counting must not join a group", groups, err)
			}
			b.Get("deadletters").Submit("Poll for messages").Click("order-1").Submit("Preview the redrive").
				Submit("Redrive", "reason=fixed").WantText("Done")
			time.Sleep(time.Minute) // Let a periodic commit run. The final commit must still record the redrive.
		})
		h.wantText("redrive "+flags, "0 to redrive, 1 to skip")
		h.console(flags+" --group workers", func(b consoletest.BrowserPage) {
			b.Get("").WantText(" 1 waiting 1 dead letter")
		})
		h.wantRedriven(client, "order-1")
	})
}

func TestConsoleAndCLIWriteSameAuditEntries(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.env["CLAIMONCE_AUDIT_TABLE"] = "trail"
		h.exec("table create", 0)
		h.arn = "arn:aws:sts::123456789012:assumed-role/operator/ann"
		h.wantSameDecisions()
		h.wantText("decisions", h.arn)
		h.wantText("decisions -o other", "no decisions")
		time.Sleep(25 * time.Hour)
		h.wantText("decisions", "no decisions")
		h.wantText("decisions --since 2d --json", `"reason":"ticket 4711"`)
	})
}

// wantSameDecisions resolves one operation with the CLI and another in the console, and checks that their audit entries
// match.
func (h *harness) wantSameDecisions() {
	h.t.Helper()
	h.seed("typed", true, errReset)
	h.exec("resolve typed -o refund -t acme --skip-steps --reason ticket~4711 --yes", 0)
	h.seed("clicked", true, errReset)
	h.console("--decide", func(b consoletest.BrowserPage) {
		b.Get("").Submit(consoletest.CompleteAllLabel).Submit("Resolve", "reason=ticket 4711").WantText("Done")
		b.Get("decisions").WantText("ann", "ticket 4711")
		b.Get("search?q=4:acme6:refundclicked").WantText("It took effect.", "ticket 4711")
	})
	h.wantState(keyOf("clicked"), store.StateCompleted)
	entries := func(id string) string {
		pattern := keyOf(id).Hash() + "(.*)"
		lines := regexp.MustCompile(pattern).FindAllString(h.exec("decisions", 0), -1)
		return strings.ReplaceAll(strings.Join(lines, "\n"), keyOf(id).Hash(), "")
	}
	if got, want := entries("clicked"), entries("typed"); got != want || strings.Count(want, "by ann") != 2 {
		h.t.Errorf("the console wrote\n%s\nwant the same two audit entries as the CLI\n%s", got, want)
	}
}

// The viewer IAM policy must allow exactly the calls made by the read-only console and the read-only commands.
func TestViewerPolicyMatchesReadOnlyCalls(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		newRefundApp(h)
		h.seed("lost", true, errReset)
		h.env["CLAIMONCE_AUDIT_TABLE"] = "trail"
		h.exec("table create", 0)
		h.server.ResetCalls()
		h.console("-o refund -t acme --queue refunds --dead-letters refunds-dlq", func(b consoletest.BrowserPage) {
			for _, page := range []string{"", "activity", "deadletters", "decisions", "search?q=lost"} {
				b.Get(page).WantText()
			}
			for _, action := range []string{"decide", "poll", "redrive"} {
				basetest.WantEqual(t, action, b.SendRequest(http.MethodPost, action, nil).Status,
					http.StatusForbidden)
			}
		})
		for _, line := range []string{"list", "inspect 4:acme6:refundlost", "decisions"} {
			h.exec(line, 0)
		}
		iamtest.WantExactPolicy(t, "viewer", h.server.Calls(), resources, *rewrite)
	})
}
