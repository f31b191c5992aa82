package main

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/localstack/localtest"
)

func TestJobThatIsEnqueuedTwiceRunsOnce(t *testing.T) {
	basetest.SkipIfShort(t)
	basetest.SetIsolatedAWSEnv(t, nil)
	stack := localtest.New(t)
	for _, variable := range stack.Env {
		name, value, _ := strings.Cut(variable, "=")
		t.Setenv(name, value)
	}
	t.Setenv("QUEUE_URL", stack.QueueURL)
	main()
	main()
	stack.WaitForMessages(2)

	var sent atomic.Int32
	send := func(_ context.Context, invoice struct{ To string }) error {
		if invoice.To == "ann@example.com" {
			sent.Add(1)
		}
		return nil
	}
	// Run one handler at a time. Otherwise the duplicate could find the job in progress and wait out its lease in real
	// time.
	stack.Run(consumer.Config{
		Operation: "send-invoice", Handler: consumer.Job(send), Recovery: dedupe.AtLeastOnce(), Workers: 1,
	})
	if dead := stack.DeadLetters(); sent.Load() != 1 || len(dead) != 0 {
		t.Errorf("got %d invoices and %d dead letters, want 1 and 0", sent.Load(), len(dead))
	}
}
