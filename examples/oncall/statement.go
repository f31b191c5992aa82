package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/ops/admin"
	"github.com/claimonce/claimonce/store"
)

// This file implements the -statement drill. An operator's mistake causes one refund to be paid twice, even though
// every record is "completed". The user finds the duplicate by comparing the records with the provider's CSV statement.

// statementDrillOrders returns the order IDs for the -statement drill. Only one of these orders goes wrong.
func statementDrillOrders() (orders []string) {
	for n := 101; n <= 140; n++ {
		orders = append(orders, fmt.Sprint("order-", n))
	}
	return orders
}

// openStatementShell simulates a colleague's mistake, starts the console, and opens a shell in a directory that
// contains the provider's statement.
func openStatementShell(
	ctx context.Context, d *incidentDrill, opts consoleOptions, stdout, stderr io.Writer,
) (err error) {
	if err := d.simulateMistakenRetry(ctx); err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "statement")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if err := os.WriteFile(filepath.Join(dir, "statement.csv"), d.provider.statementCSV(), 0o600); err != nil {
		return err
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	const compare = "claimonce compare -o refund --step pay-back --paid Type=refund " +
		"--ignore Type=fee statement.csv"
	var shellErr error
	err = serveConsole(ctx, d, opts, func(urls ...string) {
		defer stop()
		shellErr = openShell(ctx, dir, compare, stdout, stderr,
			"Every refund has completed and nothing needs attention, yet the provider debited 12 EUR too much.",
			"Compare statement.csv with the records. The report will tell you what to search for in the console:",
			"\n  "+urls[0]+"\n")
	})
	return errors.Join(err, shellErr)
}

// simulateMistakenRetry simulates a colleague who overlooks a payment in the provider's dashboard and allows the refund
// to be retried.
func (d *incidentDrill) simulateMistakenRetry(ctx context.Context) error {
	rec, err := d.operator.Load(ctx, dedupe.Key{Operation: "refund", ID: overlooked})
	if err != nil {
		return err
	}
	_, err = d.operator.Decide(ctx, rec, admin.Decision{
		Action: admin.ActionAllowRetry, Revision: rec.Revision,
		By: admin.Actor{Name: "sam", Reason: "I can't find it in the provider's dashboard"},
	})
	if err != nil {
		return err
	}
	// Send a duplicate of the message rather than wait for the original to be redelivered.
	if err := sendRefund(ctx, d.client, d.refundsURL, overlooked); err != nil {
		return err
	}
	for rec.State != store.StateCompleted {
		select {
		case <-d.stagedKeys:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		if rec, err = d.operator.Load(ctx, rec.Key); err != nil {
			return err
		}
	}
	return nil
}

// statementCSV returns the provider's statement. Like a real one, it includes the idempotency key that we sent but not
// our order ID.
func (p *provider) statementCSV() []byte {
	p.mu.Lock()
	defer p.mu.Unlock()
	text := []byte("ID;Type;Amount;Reference\n")
	for _, paid := range p.paid {
		amount := strings.Replace(paid.amount, ".", ",", 1)
		text = fmt.Appendf(text, "%s;refund;-%s;%s\n", paid.id, amount, strings.ToUpper(paid.key))
	}
	return append(text, "fee_1;fee;-4,10;\n"...)
}
