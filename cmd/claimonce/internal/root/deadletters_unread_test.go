package root_test

import (
	"bytes"
	"context"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

const onKafka = "-o refund --topic refunds --dead-letters refunds.dead --brokers "

// addDeadLetter puts a message straight into the dead-letter queue.
func (s *refundApp) addDeadLetter(id string) {
	s.t.Helper()
	s.put(s.queue+"-dlq", "1", queue.DefaultKeyAttribute, id, queue.DefaultOperationAttribute, "refund",
		deadletter.AttributeSource, "refunds")
}

func TestDeadLettersHeldByAnotherToolAreReported(t *testing.T) {
	for name, open := range map[string]func(*harness) (flags string){
		"SQS": func(h *harness) string {
			newRefundApp(h).addDeadLetter("order-1")
			return onSQS
		},
		"Kafka": func(h *harness) string {
			client, brokers := openTopics(h, "refunds", "refunds.dead")
			h.produceDeadLetter(client, "order-1", deadletter.Exhausted)
			return onKafka + brokers + " --default-operation refund"
		},
	} {
		t.Run(name, func(t *testing.T) {
			withCLI(t, func(t *testing.T, h *harness) {
				flags := open(h)
				h.console("--decide "+flags, func(first consoletest.BrowserPage) {
					first.Get("deadletters").Submit("Poll for messages").WantHTML("order-1").WantAbsent("of about")
					for _, command := range []string{"dead-letters ", "redrive --yes "} {
						out := h.exec(command+flags, exitRejected)
						if !strings.Contains(out, "read 0 of about 1") || strings.Contains(out, "letters found") {
							t.Errorf("got %s, want the held dead letter to be reported", out)
						}
					}
					h.console("--decide "+flags, func(second consoletest.BrowserPage) {
						second.Get("deadletters").Submit("Poll for messages").WantText("read 0 of about 1")
					})
				})
				h.exec("redrive order-1 --yes "+flags, 0)
				h.wantText("dead-letters "+flags, "no dead letters found")
			})
		})
	}
}

func TestARedriveSendsWhatItCanReadAndFailsForTheRest(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		s := newRefundApp(h)
		s.addDeadLetter("held")
		h.console("--decide "+onSQS, func(b consoletest.BrowserPage) {
			b.Get("deadletters").Submit("Poll for messages")
			s.addDeadLetter("order-1")
			s.addDeadLetter("order-2")
			// This succeeds despite the held message because the only requested key was found.
			h.wantText("redrive order-1 --yes "+onSQS, "redriven to refunds: 1")
			wantTexts(t, h.exec("redrive --yes "+onSQS, exitRejected), "redriven to refunds: 1", "read 1 of about 2")

			ctx, cancel := context.WithTimeout(t.Context(), sqsCountLag/2)
			defer cancel()
			code, _, _ := h.runIn(ctx, "dead-letters "+onSQS)
			basetest.WantEqual(t, "the exit code after an interrupt", code, exitInterrupted)
		})
	})
}

func TestStaleSQSMessageCountDoesNotFailRedrive(t *testing.T) {
	withCLI(t, func(_ *testing.T, h *harness) {
		newRefundApp(h).addDeadLetter("order-1")
		start := time.Now()
		h.rewriteResponse = func(_ http.Header, body []byte) []byte {
			if time.Since(start) > time.Minute {
				return body
			}
			return bytes.ReplaceAll(body, []byte(`NotVisible":"`), []byte(`NotVisible":"5`))
		}
		h.wantText("redrive --yes "+onSQS, "waiting up to a minute", "redriven to refunds: 1")
	})
}

func TestTransactionMarkersDoNotCountAsUnreadDeadLetters(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		topics := []kfake.Opt{kfake.SeedTopics(1, "refunds", "refunds.dead")}
		client, brokers := openCluster(h, topics, kgo.TransactionalID("old-consumer"))
		for _, end := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort} {
			basetest.Must(t, client.BeginTransaction())
			h.produceDeadLetter(client, "order-1", deadletter.Exhausted)
			basetest.Must(t, client.EndTransaction(t.Context(), end))
		}
		for range 2 { // The second run starts from a committed offset.
			h.wantText("dead-letters "+onKafka+brokers, "1 to redrive")
		}
	})
}

func TestUnresponsiveBrokerIsNotReportedAsEmptyTopic(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.kafka = []kgo.Opt{kgo.Dialer(func(ctx context.Context, _, _ string) (net.Conn, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		})}
		wantTexts(t, h.exec("dead-letters "+onKafka+"localhost:1", exitFailed), "could not be counted")
	})
}

func TestReachingTheLimitFailsOnlyIfANamedDeadLetterWasNotFound(t *testing.T) {
	onQueueTypes(t, func(t *testing.T, e *discardEnv) {
		for _, id := range []string{"other", "a", "b"} {
			e.addDeadLetter(id, deadletter.Exhausted, e.origin, "1")
		}
		listed := e.listed()
		for line, code := range map[string]int{
			"redrive": exitOK, "redrive a": exitOK, "redrive a b": exitRejected, "discard a b": exitRejected,
			"discard --message-id " + listed[1].MessageID + "," + listed[2].MessageID: exitRejected,
		} {
			out := e.exec(line+" --limit 1 "+e.flags, code)
			wantTexts(t, out, "raise --limit")
			if strings.Contains(out, "matched nothing") || strings.Contains(out, "no dead letter was found") {
				t.Errorf("%s: an unread dead letter was reported as absent:\n%s", line, out)
			}
		}
	}, "standard", "Kafka")
}
