package root_test

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/internal/keytext"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

// These tests cover behavior that the commands share with the console.

func TestCommandsFindAnIDThatTheWorkerSanitized(t *testing.T) {
	withCLI(t, func(_ *testing.T, h *harness) {
		for _, id := range []string{`Invoice"March"`, strings.Repeat("x", 3000)} {
			h.exec("terminate "+id+" -o refund -t acme --queued --reason canceled --yes", exitUsage)
			h.seed(keytext.Key(id), true, errReset)
			h.wantText("inspect "+id+" -o refund -t acme", keytext.Key(id), "unknown")
			h.exec("allow-retry "+id+" -o refund -t acme --reason unpaid --yes", exitOK)
			h.wantState(keyOf(keytext.Key(id)), store.StateRetryable)
		}
		client, brokers := openTopics(h, "refunds", "refunds.dead")
		h.produceDeadLetter(client, keytext.Key(`Invoice"May"`), deadletter.Exhausted)
		h.wantText(`redrive Invoice"May" -o refund --default-operation refund --topic refunds `+
			"--dead-letters refunds.dead --brokers "+brokers, "1 to redrive")
	})
}

func TestDeniedRedriveNamesItsOwnPermissionsAndIsAudited(t *testing.T) {
	t.Parallel()
	const permissions = "sqs:SendMessage on the queue, and sqs:DeleteMessage on the dead-letter queue"
	for call, want := range map[string]struct{ err, audit, badge string }{
		"SendMessage":        {"redrive a message to refunds", "ERROR misconfigured", "Redrive failed"},
		"DeleteMessageBatch": {"the message was sent", "ERROR not_deleted", "still a dead letter"},
	} {
		t.Run(call, func(t *testing.T) {
			withCLI(t, func(t *testing.T, h *harness) {
				h.env["CLAIMONCE_AUDIT_TABLE"] = "trail"
				h.exec("table create", exitOK)
				s := newRefundApp(h)
				s.down = true
				s.send("order-1")
				s.work(time.Hour)
				h.server.Inject(awstest.FailBefore(call, 400, "AccessDenied"))
				out := h.exec("redrive -o refund -t acme --queue refunds --reason fixed --yes", exitFailed)
				wantTexts(t, out, want.err, permissions)
				h.wantText("decisions", want.audit)
				h.server.Inject(awstest.FailBefore(call, 400, "AccessDenied"))
				h.console("--decide -o refund --queue refunds", func(b consoletest.BrowserPage) {
					previewRedrive(b).Submit("Redrive", "reason=fixed").WantHTML(want.err, permissions).
						Click("Decisions").WantHTML(want.badge).WantAbsent("Redrove the message")
				})
			})
		})
	}
}

// A poll on Kafka holds even the dead letters that it passes over, so a later search must look among them.
func TestConsoleFindsASecondDeadLetterOnKafkaWithoutReleasingTheFirst(t *testing.T) {
	withCLI(t, func(_ *testing.T, h *harness) {
		client, brokers := openTopics(h, "refunds", "refunds.dead")
		tenant := kgo.RecordHeader{Key: "Tenant", Value: []byte("acme")}
		for _, id := range []string{"order-1", "order-2"} {
			h.seed(id, true, errReset)
			h.exec("allow-retry "+id+" -o refund -t acme --reason unpaid --yes", exitOK)
			h.produceDeadLetter(client, id, deadletter.Exhausted, tenant)
		}
		flags := "--decide -o refund --default-operation refund --topic refunds --dead-letters refunds.dead --brokers "
		h.console(flags+brokers, func(b consoletest.BrowserPage) {
			find := func(id string) consoletest.BrowserPage {
				return b.Get("operation?id=" + keyOf(id).StoreID()).Submit("If its message is a dead letter")
			}
			for _, preview := range []consoletest.BrowserPage{find("order-2"), find("order-1")} {
				preview.Submit("Redrive", "reason=unpaid").WantHTML("<h1>Done")
			}
		})
	})
}
