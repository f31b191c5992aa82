package root_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
)

var errPayeeClosed = dedupe.Permanent(errors.New("the payee's account is closed"))

// A walletPayout is a bank fixture whose handler debits a wallet and then requests a transfer.
type walletPayout struct {
	*bank

	betweenSteps error // if set, the handler returns it after the debit
	compensates  bool  // if true, the handler refunds the wallet before it returns a decline
	wallet       int
	workerLog    strings.Builder
}

func withWalletPayout(t *testing.T, f func(t *testing.T, p *walletPayout)) {
	t.Helper()
	withBank(t, func(t *testing.T, b *bank) {
		p := &walletPayout{bank: b}
		b.change = func(c *consumer.Config) {
			b.configure(c)
			c.Handler = consumer.JSON(p.handle)
			c.Logger = slog.New(slog.NewTextHandler(&p.workerLog, nil))
		}
		f(t, p)
	})
}

func (p *walletPayout) handle(ctx context.Context, op *dedupe.Operation, cents int) (string, error) {
	if err := p.book(ctx, op, "debit", -cents); err != nil {
		return "", err
	}
	if p.betweenSteps != nil {
		return "", p.betweenSteps
	}
	id, err := dedupe.Step(ctx, op, "transfer", func(ctx context.Context, key string) (string, error) {
		return p.pay(ctx, key, cents)
	})
	if p.compensates && errors.Is(err, dedupe.ErrDeclined) {
		if err := p.book(ctx, op, "credit", cents); err != nil {
			return "", err
		}
	}
	return id, err
}

func (p *walletPayout) book(ctx context.Context, op *dedupe.Operation, step string, cents int) error {
	_, err := dedupe.Step(ctx, op, step, func(context.Context, string) (string, error) {
		p.wallet += cents
		return step + "_1", nil
	})
	return err
}

func TestAdviceRetriesADeclinedSecondStep(t *testing.T) {
	withWalletPayout(t, func(t *testing.T, p *walletPayout) {
		p.order("p-1", 100, errPayeeClosed)
		p.exec("inspect p-1", 0)
		p.exec("dead-letters --queue refunds", 0)
		p.exec("allow-retry p-1 --reason reopened", 0)
		p.golden("declined-step")
		p.console("--decide", func(b consoletest.BrowserPage) {
			b.Get("").WantText("If a step was declined", "“transfer” is still needed, a search at the provider")
		})

		p.redriveAll(0)
		p.wantPaid() // A redrive alone never reaches the bank.
		p.exec("allow-retry p-1 --reason reopened --yes", 0)
		p.enqueue("p-1", 100)
		p.redriveAll(0)
		p.wantPaid(100)
		basetest.WantEqual(t, "wallet", p.wallet, -100)
	})
}

func TestAdviceSaysThatACompensatedDeclineIsFinal(t *testing.T) {
	withWalletPayout(t, func(t *testing.T, p *walletPayout) {
		p.compensates = true
		p.order("p-1", 100, errPayeeClosed)
		p.wantText("inspect p-1", "declined the step “transfer”", "Allowing a retry doesn't clear the decline")
		p.exec("allow-retry p-1 --reason reopened --yes", 0)
		p.redriveAll(0)
		p.wantPaid()
		basetest.WantEqual(t, "wallet", p.wallet, 0)
	})
}

// Once the cause is gone, a duplicate would request the transfer, even if an operator has paid or refunded it.
func TestLogAndInspectSayToTerminateBeforeManualWork(t *testing.T) {
	withWalletPayout(t, func(t *testing.T, p *walletPayout) {
		p.betweenSteps = errPayeeClosed
		p.order("p-1", 100)
		wantTexts(t, p.workerLog.String(), "do nothing by hand unless it is terminated; claimonce inspect")
		p.wantText("inspect p-1", "permanent error", "terminate it first")
		p.exec("terminate p-1 --reason canceled --verified --yes", 0)
		p.betweenSteps = nil
		p.order("p-1", 100)
		p.wantPaid()
		p.wantText("inspect p-1", "nothing has replaced it or undone its completed steps")
	})
}

// A retry changes every step's key, so the completed debit lists a key that was never sent.
func TestStepWithSeveralKeysSaysToSearchForAll(t *testing.T) {
	withWalletPayout(t, func(_ *testing.T, p *walletPayout) {
		const note = "search for all of them"
		p.order("p-1", 100, errPayeeClosed)
		p.wantNoText("inspect p-1", note)
		p.exec("allow-retry p-1 --reason reopened --yes", 0)
		p.wantText("inspect p-1", note)
	})
}

func TestTerminatedPayoutCanBeRecordedAsPaidByHand(t *testing.T) {
	withWalletPayout(t, func(_ *testing.T, p *walletPayout) {
		p.order("p-1", 100, errPayeeClosed)
		p.exec("terminate p-1 --reason manual --verified --yes", 0)
		p.wantText("inspect p-1", "paid in full by hand", "docs/console.md#pay-by-hand", "reversed, don't resolve it")
		p.wantNoText("inspect p-1", "claimonce resolve")

		p.exec("resolve p-1 --skip-steps --provider-id check-104 --reason paid --yes", 0)
		p.exec("allow-retry p-1 --reason reopened --yes", exitRejected)
		p.redriveAll(0)
		p.wantPaid()
	})
}

// The payee may still be owed the money after the debit was refunded, but a retry would pay it without a debit.
func TestDeadLetterOfATerminatedPayoutDoesNotSuggestARetry(t *testing.T) {
	withWalletPayout(t, func(t *testing.T, p *walletPayout) {
		p.order("p-1", 100, errPayeeClosed)
		p.exec("terminate p-1 --reason refunded --verified --yes", 0)
		p.order("p-1", 100)
		p.wantText("dead-letters --queue refunds", "claimonce inspect")
		p.wantNoText("dead-letters --queue refunds", "allow-retry")
		basetest.WantEqual(t, "a retry in the log", strings.Contains(p.workerLog.String(), "allow-retry"), false)
	})
}
