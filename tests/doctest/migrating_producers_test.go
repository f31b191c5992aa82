package doctest_test

import (
	"context"
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/producer"
	"github.com/claimonce/claimonce/queue"
)

// This file tests the recipe in docs/migrating.md for moving producers to Enqueue one at a time.

func acceptBothFormats(cfg consumer.Config) consumer.Config {
	cfg.RoutingKey = consumer.KeyFunc(func(_ context.Context, m *queue.Message) (string, error) {
		if name, ok, err := m.Attribute(queue.DefaultOperationAttribute); ok {
			return name, err
		}
		var old struct{ Type string }
		err := json.Unmarshal(m.Body, &old)
		return old.Type, err
	})
	cfg.Key = consumer.KeyFunc(func(_ context.Context, m *queue.Message) (string, error) {
		if key, ok, err := m.Attribute(queue.DefaultKeyAttribute); ok {
			return key, err
		}
		return fmt.Sprintf("%s@%d", m.ID, m.SentAt.UnixMilli()), nil // Each old message is its own job.
	})
	return cfg
}

func TestWorkerRunsOldMessagesAndEnqueuedJobs(t *testing.T) {
	t.Parallel()
	type task struct{ To string }
	var ran []string
	job := consumer.Job(func(ctx context.Context, body task) error {
		ran = append(ran, consumer.KeyFromContext(ctx).Operation+" "+body.To)
		return nil
	})
	cfg := consumer.Config{Routes: []consumer.Route{
		{Operation: "mail", Types: []string{"mail", "SendMail"}, Handler: job, Recovery: dedupe.AtLeastOnce()},
		{Operation: "sms", Handler: job, Recovery: dedupe.AtLeastOnce()},
	}}
	sender := &consumertest.Sender{}
	basetest.Must(t, producer.Enqueue(t.Context(), sender, "jobs",
		producer.Job[task]{Operation: "mail", Key: "invoice #17 für Cleo", Body: task{To: "cleo"}}))
	enqueued := sender.Messages("jobs")[0]
	oldMail := consumertest.Message("", `{"type": "SendMail", "to": "ann"}`)
	oldSMS := consumertest.Message("", `{"type": "sms", "to": "bob"}`)
	oldSMS.ID, oldSMS.SentAt = "redelivered", time.Now()

	w := consumertest.New(t)
	status := w.Run(acceptBothFormats(cfg), oldMail, oldSMS, enqueued, oldMail, oldSMS, enqueued)
	basetest.WantEqual(t, "status during the move", status, consumertest.Completed)
	basetest.WantEqual(t, "status after the move", w.Run(cfg, enqueued), consumertest.Completed)
	basetest.WantEqual(t, "runs", fmt.Sprint(ran), "[mail ann sms bob mail cleo mail ann]")
}
