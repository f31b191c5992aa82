package root_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// These tests follow the tools' advice literally, and check what the bank has paid.

var errLowBalance = errors.New("the balance is too low")

// replayDeclines makes the bank return errLowBalance forever for any key that has received it once.
func (b *bank) replayDeclines() {
	declines := map[string]error{}
	b.recovery = dedupe.SameKey(day)
	b.change = func(c *consumer.Config) {
		b.configure(c)
		c.Handler = consumer.Call(func(ctx context.Context, key string, cents int) (string, error) {
			if err := declines[key]; err != nil {
				return "", err
			}
			id, err := b.pay(ctx, key, cents)
			if errors.Is(err, errLowBalance) {
				declines[key] = err
			}
			return id, err
		})
	}
}

func TestAdviceGetsPastAReplayedDecline(t *testing.T) {
	for name, decline := range map[string]error{
		"permanent": dedupe.Permanent(errLowBalance),
		"new key":   dedupe.RetryWithNewKey(errLowBalance),
	} {
		t.Run(name, func(t *testing.T) {
			withBank(t, func(t *testing.T, b *bank) {
				b.replayDeclines()
				b.order("r-1", 100, errReset, decline)
				b.redriveAll(map[string]int{"permanent": exitRejected}[name]) // It would get the same decline.
				b.wantPaid()
				b.wantText("inspect r-1", "docs/console.md#if-the-provider-replays-a-decline")

				b.enqueue("r-1", 100)
				b.exec("terminate r-1 --reason unpaid --verified --yes", 0)
				b.exec(nextCommand(t, b.exec("allow-retry r-1 --reason owed", 0)), 0)
				b.redriveAll(0)
				b.wantPaid(100)
			})
		})
	}
}

func TestTerminateSaysToStopWorkersOnlyIfADuplicateCanRun(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		const stop = "stop its workers"
		b.order("blocked", 100, errReset)
		if out := b.exec("terminate blocked --reason canceled", exitRejected); strings.Contains(out, stop) {
			t.Errorf("got %s, want no advice to stop the workers", out)
		}
		b.exec("terminate blocked --reason canceled --verified --yes", 0)

		b.recovery = dedupe.SameKey(day)
		b.order("r-1", 100, errReset)
		time.Sleep(time.Minute)
		wantTexts(t, b.exec("terminate r-1 --reason canceled", exitRejected), stop)
		b.wantText("terminate r-1 --reason canceled --verified", stop)
		b.wantText("inspect r-1", "stopped its workers and then asked the provider")
		b.console("--decide", func(p consoletest.BrowserPage) {
			p.Get("").Click("r-1").Click("The step “refund” had no effect and must never run").WantText(stop)
		})
	})
}

func TestPreviewedTerminationIsRefusedIfADuplicateHasRun(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		b.recovery = dedupe.SameKey(day)
		b.order("r-1", 100, errReset)
		terminate := nextCommand(t, b.exec("terminate r-1 --reason canceled --verified", 0))
		b.order("r-1", 100, errResponseLost, errReset)
		b.exec(terminate, exitRejected)
		b.wantStatus("r-1", dedupe.StateUnknown)
	})
}

func TestRedriveIsNotSuggestedForACorrectionOrAForeignRetry(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		const list, command = "dead-letters --queue refunds", "\n  claimonce redrive"
		wantNoCommand := func() {
			t.Helper()
			if out := b.exec(list, 0); strings.Contains(out, command) {
				t.Errorf("got %s, want no suggested command", out)
			}
		}
		b.order("corrected", 5000, dedupe.Permanent(errLowBalance))
		b.order("corrected", 500)
		b.wantText(list, "A retry repeats the original request")
		wantNoCommand()

		b.put(b.queue, `"100"`, queue.DefaultKeyAttribute, "r-1")
		b.drain()
		b.wantText(list, "If the worker was at fault", command)

		b.put(b.queue+"-dlq", "100", queue.DefaultKeyAttribute, "old", queue.DefaultTenantAttribute, "acme",
			deadletter.AttributeReason, deadletter.MalformedBody,
			deadletter.AttributeDetail, dlqmeta.ForeignRetryAdvice)
		wantNoCommand()
	})
}
