//go:build long

package localtest_test

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/localstack/localtest"
)

func TestWorkerOnSQS(t *testing.T) {
	var mails atomic.Int32
	cfg := consumer.Config{ // Use your program's config. Run redirects its queue and table.
		Operation: "welcome-mail",
		Handler:   consumer.Job(func(context.Context, struct{ To string }) error { mails.Add(1); return nil }),
		Recovery:  dedupe.AtLeastOnce(),
	}
	stack := localtest.New(t) // New creates a queue, its dead-letter queue and a table.
	m := consumertest.Message("user-1", `{"to": "ann@example.com"}`)
	stack.Send(m, m, consumertest.Message("user-2", "not JSON"))
	stack.Run(cfg) // Run returns when the queue is empty.

	if dead := stack.DeadLetters(); mails.Load() != 1 || len(dead) != 1 ||
		dead[0].DeadLetterReason != "body_malformed" {
		t.Errorf("got %d emails and dead letters %+v, want one of each", mails.Load(), dead)
	}
}
