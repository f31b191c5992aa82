package root_test

import (
	"context"
	"errors"
	"regexp"
	"strings"
	"testing"
	"time"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// This file follows the procedures in docs/outbox.md for messages that cannot be sent.

type redirect struct {
	store.Sender

	from, to string
}

func (r redirect) Send(ctx context.Context, batch store.OutboxBatch) error {
	for i, m := range batch.Messages {
		if m.To == r.from {
			batch.Messages[i].To = r.to
		}
	}
	return r.Sender.Send(ctx, batch)
}

func TestRedirectDeliversEncryptedMessagesWithAWrongDestination(t *testing.T) {
	onEachBroker(t, func(s *refundApp, flags string, _ func(string)) {
		t, right := s.t, s.queue
		var sender store.Sender = sqs.NewSender(sqs.SenderConfig{Client: awssqs.NewFromConfig(s.aws())})
		if _, brokers, ok := strings.Cut(flags, "--brokers "); ok {
			k := kafka.NewSender(kafka.SenderConfig{Brokers: []string{brokers}, Options: s.kafka})
			defer func() { _ = k.Close(t.Context()) }()
			sender, right = k, "refunds"
		}
		wrong := right + "-typo"
		storage, err := results.New(results.Config{Codec: dedupetest.XORCodec{}})
		basetest.Must(t, err)
		client := s.dedupeClient(dedupe.Config{Sender: sender, Results: storage})
		enqueue := func(to string) error {
			return dynamo.SendTx(t.Context(), client, nil, dedupe.Key{Tenant: "acme", Operation: "accept", ID: "r-1"},
				dedupe.OutboxMessage{To: to, Key: "order-1", Body: []byte("1")})
		}
		basetest.Must(t, enqueue(wrong))
		_, out, _ := s.run("inspect r-1 -o accept -t acme --result")
		wantTexts(t, out, wrong, "encrypted or corrupt", "#correct-a-wrong-destination")

		client = s.dedupeClient(dedupe.Config{Sender: redirect{sender, wrong, right}, Results: storage})
		if err := enqueue(right); !errors.Is(err, dedupe.ErrKeyReuse) {
			t.Errorf("got %v, want ErrKeyReuse", err)
		}
		relay, err := outbox.NewRelay(client, "accept")
		basetest.Must(t, err)
		time.Sleep(2 * time.Minute)
		s.wantText("list", "r-1")
		basetest.Must(t, relay.RunOnce(t.Context()))
		s.work(time.Minute)
		basetest.WantEqual(t, "runs", s.runs["order-1"], 1)
		s.wantText("list", "nothing found")
	})
}

// The message has a derived key and a compressed body, and the CLI cannot load the result.
func TestInspectPrintsMessagesAsArgumentsForSend(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		s := newRefundApp(h)
		storage, err := results.New(results.Config{Blobs: dedupetest.NewMemoryBlobStore()})
		basetest.Must(t, err)
		sender := sqs.NewSender(sqs.SenderConfig{Client: awssqs.NewFromConfig(h.aws())})
		body := "{\n\t\"note\": \"it's $(secret)\u00a0" + strings.Repeat("x", 600) + "\"}"
		accept := func(sender store.Sender) error {
			client := h.dedupeClient(dedupe.Config{Sender: sender, Results: storage, MaxResultBytes: 8})
			key := dedupe.Key{Tenant: "acme", Operation: "accept", ID: "r-1"}
			_, err := dedupe.Do(t.Context(), client, key, []byte("1"), dedupe.AtLeastOnce(),
				func(ctx context.Context, op *dedupe.Operation) (string, error) {
					return "an offloaded result", outbox.Send(ctx, op, dedupe.OutboxMessage{
						To: s.queue + "-typo", Attributes: map[string]string{"Plan": "secret"}, Body: []byte(body),
					})
				})
			return err
		}
		_ = accept(sender) // The queue does not exist.

		if text, _ := h.export("-o accept", "outbox.jsonl"); !strings.Contains(text, "outbox_count") ||
			strings.Contains(text, "sent_at") {
			t.Errorf("got the export %s, want unsent messages", text)
		}
		const inspect = "inspect r-1 -o accept -t acme"
		if out := h.exec(inspect, 0) + h.exec(inspect+" --json", 0); strings.Contains(out, "secret") {
			t.Errorf("the message is shown without --result:\n%s", out)
		}
		wantTexts(t, h.exec(inspect+" --result --json", exitFailed), `"attributes":{"Plan":"secret"}`)
		out := h.exec(inspect+" --result", exitFailed)
		m := regexp.MustCompile(`\n  key +(\S+)\n  attributes +Plan=secret\n  body +(\S+)\n`).FindStringSubmatch(out)
		if m == nil {
			t.Fatalf("no message in:\n%s", out)
		}
		h.exec("send --queue refunds -t acme -- "+m[1]+" "+m[2], 0)
		basetest.WantEqual(t, "body", h.server.Messages("refunds")[0].Body, body)

		basetest.Must(t, accept(redirect{sender, s.queue + "-typo", s.queue})) // The original arrives too.
		basetest.WantEqual(t, "messages", len(h.server.Messages("refunds")), 2)
		s.work(5 * time.Minute)
		if len(s.runs) != 1 || s.runs[m[1]] != 1 {
			t.Errorf("got the runs %v, want one", s.runs)
		}
	})
}
