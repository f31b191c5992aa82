package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/internal/testkit/psp"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// Books is what a comparison of the provider's statement with the records has found.
type Books struct {
	Agreed      int `json:"agreed"`      // steps
	Differences int `json:"differences"` // that nobody has planted
	Faults      int `json:"faults"`      // planted afterwards
	Noticed     int `json:"noticed"`     // the part of Faults that the next comparison reported as it should
}

// An accountant compares the statement with the records, as a user would each night.
type accountant struct {
	records *dynamo.Store
	ledger  *dedupe.Ledger
	from    time.Time

	// bank pays for the planted faults. It ignores keys, whatever the campaign's provider does.
	bank   *psp.Provider
	client *psp.Client
}

// checkBooks compares the campaign's payments. If they agree, it plants faults in the same table, and compares again.
func checkBooks(ctx context.Context, records *dynamo.Store, began time.Time, paid []psp.Receipt) (Books, error) {
	a := accountant{records: records, from: began.Add(-time.Minute)}
	var err error
	a.ledger, err = dedupe.NewLedger(records,
		dedupe.Config{Lease: lease, SkewMargin: skewMargin, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return Books{}, err
	}
	found, err := a.compare(ctx, paid)
	books := Books{Agreed: found.Agreed, Differences: len(found.Differences)}
	if err != nil || books.Differences > 0 {
		printDifferences(found.Differences)
		return books, err
	}
	if a.bank, err = psp.Open(psp.Config{Kind: psp.Plain}); err != nil {
		return books, err
	}
	defer func() { _ = a.bank.Close() }()
	a.client = psp.NewClient("http://bank.invalid", bankTimeout, psp.Wire(a.bank))
	return a.findFaults(ctx, books, paid)
}

func (a accountant) findFaults(ctx context.Context, books Books, paid []psp.Receipt) (Books, error) {
	for _, f := range a.faults() {
		if err := f.plant(ctx, dedupe.Key{Operation: operation, ID: f.name}); err != nil {
			return books, fmt.Errorf("plant %s: %w", f.name, err)
		}
	}
	found, err := a.compare(ctx, slices.Concat(paid, a.bank.Ledger()))
	others := found.Differences
	for _, f := range a.faults() {
		books.Faults++
		shows := func(d operator.Difference) bool { return d.Key.ID == f.name && d.Kind == f.want }
		if i := slices.IndexFunc(others, shows); i >= 0 {
			books.Noticed++
			others = slices.Delete(others, i, i+1)
		}
	}
	books.Differences = len(others)
	printDifferences(others)
	return books, err
}

func printDifferences(all []operator.Difference) {
	for _, d := range all[:min(len(all), 20)] {
		fmt.Fprintf(os.Stdout, "the statement differs: %s %s %s %v\n", d.Kind, d.Key.ID, d.Step, d.Lines)
	}
}

func (a accountant) compare(ctx context.Context, paid []psp.Receipt) (operator.Comparison, error) {
	statement := bytes.NewBufferString("id,reference,amount\n")
	for _, r := range paid {
		fmt.Fprintf(statement, "%s,%s,%s\n", r.ID, r.Key, r.Amount)
	}
	lines, _, err := operator.ReadStatement("journal", statement, operator.Columns{Reference: "reference", ID: "id"})
	if err != nil {
		return operator.Comparison{}, err
	}
	desk := operator.Desk{Ledger: a.ledger}
	return desk.Compare(ctx, operator.Statement{
		Scope: operator.Scope{Operation: operation}, Steps: []string{stepHold, stepPay}, Lines: lines,
		From: a.from, To: time.Now(), MaxLatency: time.Millisecond, // The provider books before it answers.
	})
}

// A fault breaks an assumption that no worker can check. Its name is its operation's key.
type fault struct {
	name  string
	want  operator.Kind
	plant func(ctx context.Context, key dedupe.Key) error
}

func (a accountant) faults() []fault {
	return []fault{
		{"swallowed-error", operator.Missing, a.swallowError},
		{"retry-of-an-sdk", operator.Twice, a.retryUnseen},
		{"wrong-decline", operator.Denied, a.declineWrongly},
		{"lost-record", operator.Twice, a.loseRecord},
		// This one waits for a lease, so the swallowed error is no longer at the period's edge.
		{"wrong-not-found", operator.Twice, a.overlookPayment},
	}
}

// refund is one delivery. Its finder overlooks every payment.
func (a accountant) refund(
	ctx context.Context, key dedupe.Key, effect func(context.Context, string) (string, error),
) error {
	blind := func(context.Context, reconcile.Question) (string, bool, error) { return "", false, nil }
	_, err := dedupe.Do(ctx, a.ledger, key, []byte(`{}`), reconcile.LookUp(bankHold, reconcile.Step(stepPay, blind)),
		func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return dedupe.Step(ctx, op, stepPay, effect)
		})
	return err
}

func (a accountant) pay(ctx context.Context, key string) (string, error) {
	paid, err := a.client.Pay(ctx, psp.Payment{Key: key, Reference: "ok", Amount: "1.00", Currency: "EUR"})
	return paid.ID, err
}

// payAndFail pays, and has the step return a failure, which the delivery must then end with.
func (a accountant) payAndFail(ctx context.Context, key dedupe.Key, failure error) error {
	err := a.refund(ctx, key, func(ctx context.Context, key string) (string, error) {
		if _, err := a.pay(ctx, key); err != nil {
			return "", err
		}
		return "", failure
	})
	if err == nil {
		return errors.New("the refund succeeded")
	}
	return nil
}

func (a accountant) swallowError(ctx context.Context, key dedupe.Key) error {
	return a.refund(ctx, key, func(ctx context.Context, key string) (string, error) {
		paid, _ := a.client.Pay(ctx, psp.Payment{Key: key, Reference: "declined", Amount: "1.00", Currency: "EUR"})
		return paid.ID, nil
	})
}

// retryUnseen is an SDK that does not pass the step's context on, so nothing can stop its second request.
func (a accountant) retryUnseen(own context.Context, key dedupe.Key) error {
	return a.refund(own, key, func(_ context.Context, key string) (string, error) {
		if _, err := a.pay(own, key); err != nil {
			return "", err
		}
		return a.pay(own, key)
	})
}

func (a accountant) declineWrongly(ctx context.Context, key dedupe.Key) error {
	return a.payAndFail(ctx, key, dedupe.Permanent(psp.ErrDeclined))
}

func (a accountant) loseRecord(ctx context.Context, key dedupe.Key) error {
	if err := a.refund(ctx, key, a.pay); err != nil {
		return err
	}
	rec, err := a.records.Load(ctx, key)
	if err != nil {
		return err
	}
	if _, err := a.records.Remove(ctx, rec, rec.ExpiresAt.Add(time.Hour)); err != nil {
		return err
	}
	return a.refund(ctx, key, a.pay)
}

func (a accountant) overlookPayment(ctx context.Context, key dedupe.Key) error {
	if err := a.payAndFail(ctx, key, errors.New("no answer")); err != nil {
		return err
	}
	rec, err := a.ledger.Load(ctx, key)
	if err != nil || rec.State != store.StateUnknown {
		return errors.Join(err, fmt.Errorf("the record is %s, not unknown", rec.State))
	}
	retry.Sleep(ctx, time.Until(rec.AskFrom(bankHold+skewMargin+time.Second)))
	return a.refund(ctx, key, a.pay)
}
