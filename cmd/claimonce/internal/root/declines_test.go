package root_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
)

func TestInspectAndExportShowACaughtDecline(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		_, err := dedupe.Do(t.Context(), h.dedupeClient(dedupe.Config{}), keyOf("k"), []byte("{}"), dedupe.AtMostOnce(),
			dedupetest.HandlerSucceedingDespiteDecline)
		basetest.Must(t, err)
		time.Sleep(time.Hour)
		shown := h.exec("inspect k -o refund -t acme", 0)
		wantTexts(t, shown, "  declined\n", dedupetest.DeclineReason, "could pay twice",
			"docs/console.md#send-a-request-under-a-new-key")
		if strings.Contains(shown, "took effect") {
			t.Errorf("got %s, want no statement that the operation took effect", shown)
		}
		records, _ := h.export("", "records.csv")
		wantTexts(t, records, ",k,declined,", ",completed_steps,declined_steps,", ",,pay,")
		steps, _ := h.export("--per-step", "steps.csv")
		wantTexts(t, steps, ",pay,declined,", dedupetest.DeclineReason)
	})
}

func TestInspectLinksToTheWayOutOfAnUnknownOutcomeWithAStoredDecline(t *testing.T) {
	withBank(t, func(_ *testing.T, b *bank) {
		databaseErr := errors.New("the database is down")
		b.change = func(c *consumer.Config) {
			b.configure(c)
			c.Handler = consumer.JSON(func(ctx context.Context, op *dedupe.Operation, cents int) (string, error) {
				id, err := dedupe.Step(ctx, op, "pay", func(ctx context.Context, key string) (string, error) {
					return b.pay(ctx, key, cents)
				})
				if databaseErr != nil {
					return "", databaseErr
				}
				return id, err
			})
		}
		b.order("k", 100, dedupe.Permanent(errors.New("the balance is too low")))
		databaseErr = nil
		decideAndSendDuplicate := func(command string) {
			b.exec(command+" k --reason unpaid --yes"+b.revFlag("k"), 0)
			b.order("k", 100)
		}
		b.wantNoText("inspect k", "should run again")
		b.wantText("inspect k", "gets the stored decline", "#if-the-provider-replays-a-decline")
		b.wantText("allow-retry k --reason unpaid", "#if-the-provider-replays-a-decline")
		decideAndSendDuplicate("allow-retry")
		b.wantText("inspect k", "failed without taking effect", "the balance is too low", "claimonce allow-retry k")
		b.wantPaid()
		decideAndSendDuplicate("allow-retry")
		b.redriveAll(0)
		b.wantPaid(100)
	})
}
