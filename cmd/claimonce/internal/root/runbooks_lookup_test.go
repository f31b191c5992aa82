package root_test

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store"
)

// This file has the drills for a provider whose search lags during an outage.

var errBreakerOpen = dedupe.Unavailable(errors.New("circuit breaker is open"))

// A laggingBank ignores idempotency keys, and its search finds nothing during the outage.
type laggingBank struct {
	mu       sync.Mutex
	down     bool
	failures map[string][]error // each order's next responses during the outage; after those, the breaker is open
	ledger   []ledgerEntry
}

type ledgerEntry struct{ id, order, downstreamKey string }

func (b *laggingBank) pay(order, downstreamKey string) (id string, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.down {
		if len(b.failures[order]) == 0 {
			return "", errBreakerOpen
		}
		err, b.failures[order] = b.failures[order][0], b.failures[order][1:]
	}
	if errors.Is(err, errRequestLost) {
		return "", err
	}
	id = fmt.Sprint("re_", len(b.ledger)+1)
	b.ledger = append(b.ledger, ledgerEntry{id, order, downstreamKey})
	return id, err
}

func (b *laggingBank) find(_ context.Context, q reconcile.Query) (id string, found bool, _ error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	i := slices.IndexFunc(b.ledger, func(e ledgerEntry) bool { return e.downstreamKey == q.DownstreamKey })
	if b.down || i < 0 {
		return "", false, nil
	}
	return b.ledger[i].id, true, nil
}

// handler returns a handler that pays the bank in one step with the given name.
func (b *laggingBank) handler(step string) consumer.Handler {
	return consumer.JSON(func(ctx context.Context, op *dedupe.Operation, _ int) (string, error) {
		return dedupe.Step(ctx, op, step, func(_ context.Context, key string) (string, error) {
			return b.pay(op.Key().ID, key)
		})
	})
}

// workThroughLookups leaves time for two lookups of each payment, and for their retries. It stops the worker between
// its runs, because emulating an idle worker's polls is slow.
func (d *drill) workThroughLookups() {
	for range 5 {
		d.work(briefRun)
		time.Sleep(10 * time.Minute)
	}
}

// stopDuringLaggingSearch runs a worker while the search lags by more than MaxSearchLag, stops it, and lets the bank
// recover. The lookups have missed one payment of the order "missed" and two of "repeated". They were right about
// "unpaid", and have not yet searched for "recent".
func (d *drill) stopDuringLaggingSearch() *laggingBank {
	b := &laggingBank{down: true, failures: map[string][]error{
		"missed": {errResponseLost}, "repeated": {errResponseLost, errResponseLost},
		"unpaid": {errRequestLost}, "recent": {errResponseLost},
	}}
	d.deploy(func(c *consumer.Config) {
		c.UnknownTimeout = time.Hour
		c.Recovery = reconcile.Lookup(time.Minute, reconcile.Step("pay", b.find)).WithMaxSearchLag(time.Minute)
		c.Handler = b.handler("pay")
	})
	for _, order := range []string{"missed", "repeated", "unpaid"} {
		d.send(order)
	}
	d.workThroughLookups()
	d.send("recent")
	d.work(briefRun)
	d.wantState(keyOf("missed"), store.StateRetryable)
	d.wantState(keyOf("repeated"), store.StateRetryable)
	d.wantState(keyOf("recent"), store.StateUnknown)
	b.down = false
	return b
}

// recordPayment follows "Record a payment by hand" in docs/reconciliation.md.
func (d *drill) recordPayment(order, id string) {
	d.t.Helper()
	d.exec("resolve "+order+" -o refund -t acme --step pay --provider-id "+id+" --reason booked --apply", exitOK)
}

// restartAndWantNoFurtherRepeat checks that every order completes, and that only the unpaid one is sent again.
func (d *drill) restartAndWantNoFurtherRepeat(b *laggingBank) {
	d.t.Helper()
	d.drainQueue()
	var paid []string
	for _, e := range b.ledger {
		paid = append(paid, e.order)
		d.wantState(keyOf(e.order), store.StateCompleted)
	}
	slices.Sort(paid)
	basetest.WantEqual(d.t, "payments", fmt.Sprint(paid), "[missed recent repeated repeated unpaid]")
}

// exportStatement makes the runbook's compare command read the bank's ledger as of now.
func (d *drill) exportStatement(b *laggingBank) {
	statement := []string{"ID,Status,Reference,Amount"}
	for _, e := range b.ledger {
		statement = append(statement, e.id+",paid,"+e.downstreamKey+",1")
	}
	d.argValues["statement.csv"] = d.linesFile("statement.csv", statement...)
	d.argValues["2026-05-30"] = time.Now().AddDate(0, 0, -2).UTC().Format(time.DateOnly)
	d.argValues[exampleTime] = listTime()
}

func theStatementShowsMissedPayments(d *drill) {
	b := d.stopDuringLaggingSearch()
	d.exportStatement(b)
	// These records have no labels, and none of their steps has completed.
	report := d.runMatching("compare", exitDiscrepancies, "--without-amount", "--id-verified")
	d.wantAbsent(report, "inconclusive")
	wantTexts(d.t, report, "recorded: 2")
	rows := regexp.MustCompile(`(?m)^duplicate +acme +refund +(\S+) +pay +(\S+)`)
	for _, row := range rows.FindAllStringSubmatch(report, -1) {
		d.recordPayment(row[1], row[2])
	}
	d.restartAndWantNoFurtherRepeat(b)
}

func theListShowsMissedPayments(d *drill) {
	b := d.stopDuringLaggingSearch()
	rows := regexp.MustCompile(`(?m)^acme +refund +(\S+)`)
	for _, row := range rows.FindAllStringSubmatch(d.runAndExpect("list"), -1) {
		inspection := d.exec("inspect "+row[1]+" -o refund -t acme", exitOK)
		hasShownKey := func(e ledgerEntry) bool { return strings.Contains(inspection, e.downstreamKey) }
		if i := slices.IndexFunc(b.ledger, hasShownKey); i >= 0 {
			d.recordPayment(row[1], b.ledger[i].id)
		}
	}
	d.restartAndWantNoFurtherRepeat(b)
}

// Once Void has blocked a key and the retry has found the breaker open, the record no longer names the step, so compare
// cannot derive the key of a loop's step by itself.
func theFullStepNameShowsWhatVoidMissed(d *drill) {
	const step = "pay/line-1"
	b := &laggingBank{down: true, failures: map[string][]error{"missed": {errResponseLost}}}
	d.deploy(func(c *consumer.Config) {
		c.UnknownTimeout = time.Hour
		c.Recovery = reconcile.Void(time.Minute, reconcile.Step("pay", b.find)).WithMaxSearchLag(time.Minute)
		c.Handler = b.handler(step)
	})
	d.send("missed")
	d.workThroughLookups()
	b.down = false

	d.exportStatement(b)
	wantTexts(d.t, d.runMatching("compare", exitDiscrepancies), "\nno_record")
	wantTexts(d.t, d.runMatching("compare", exitDiscrepancies, "--without-amount", "--step", step),
		"\nunexpected", "missed")
	d.exec("resolve missed -o refund -t acme --skip-steps --reason booked --apply", exitOK)
	d.drainQueue()
	d.wantState(keyOf("missed"), store.StateCompleted)
	basetest.WantEqual(d.t, "payments", len(b.ledger), 1)
}
