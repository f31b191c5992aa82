// Package demo simulates the world around package pay: AWS, a bank, customers, an operator, and workers that crash.
package demo

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/examples/payout/pay"
)

// A scenario describes what happens to one payout. The outcome and fault apply to the first try; a second try always
// succeeds.
type scenario struct {
	id      string
	outcome outcome
	fault   fault
	webhook webhookTiming
	search  searchMode
}

type outcome int

const (
	pays outcome = iota
	failsLater
	declines
)

type fault string

const (
	noFault          fault = ""
	crashAfterCommit fault = "the API crashes after committing but before sending the message"
	crashBeforeOrder fault = "the worker crashes before calling the bank"
	crashAfterOrder  fault = "the worker crashes before it stores the response"
	lostRequest      fault = "the request to the bank is lost"
	lostResponse     fault = "the bank's response is lost"
	crashInRefresh   fault = "the API crashes before it saves the outcome"
)

func allFaults() []fault {
	return []fault{crashAfterCommit, crashBeforeOrder, crashAfterOrder, lostRequest, lostResponse, crashInRefresh}
}

type webhookTiming int

const (
	once  webhookTiming = iota
	early               // sent before the bank responds to the transfer request
	twice
	never
)

type searchMode int

const (
	searchWorks searchMode = iota
	searchIsDown
	searchFindsNothing // misses existing transfers, which violates the contract of reconcile.Lookup
)

// RunExamples runs six payouts and prints each one's events, followed by a summary.
func RunExamples(ctx context.Context, out io.Writer) error {
	fmt.Fprintln(out, "Running six payouts on an embedded DynamoDB and SQS. This takes about 15 seconds.")
	return run(ctx, out, out, []scenario{
		{id: "ordinary"},
		{id: "early-webhook", webhook: early},
		{id: "lost-response", fault: lostResponse, webhook: twice},
		{id: "crash-and-no-webhook", fault: crashAfterOrder, webhook: never},
		{id: "declined", outcome: declines},
		{id: "fails-later", outcome: failsLater},
	})
}

// RunRandom runs n payouts, injects a fault into about half of them, and prints a summary.
func RunRandom(ctx context.Context, n int, seed uint64, out io.Writer) error {
	r := rand.New(rand.NewPCG(seed, 0))
	scenarios := make([]scenario, n)
	for i := range scenarios {
		scenarios[i] = scenario{
			id:      fmt.Sprintf("payout-%d", i+1),
			outcome: pick(r, pays, pays, pays, pays, failsLater, declines),
			fault:   pick(r, noFault, pick(r, allFaults()...)),
			webhook: pick(r, once, early, twice, never),
			search:  pick(r, searchWorks, searchWorks, searchWorks, searchIsDown),
		}
	}
	return run(ctx, out, io.Discard, scenarios)
}

func pick[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

func run(ctx context.Context, out, events io.Writer, scenarios []scenario) error {
	sim, err := newSimulation(ctx, openDynamo, scenarios...)
	if err != nil {
		return err
	}
	runErr := sim.run(ctx)
	for _, s := range scenarios {
		fmt.Fprintf(events, "\n%s\n  %s\n", s.id, strings.Join(sim.bank.eventsOf(s.id), "\n  "))
	}
	statementErr := sim.compareStatement(ctx)
	if statementErr == nil {
		fmt.Fprintln(events, "\nThe bank's statement agrees with the records and the payouts table.")
	}
	r, err := sim.report(ctx)
	if err != nil {
		return errors.Join(runErr, err)
	}
	return errors.Join(runErr, statementErr, json.NewEncoder(out).Encode(r), r.err())
}

// A report is the summary printed at the end of a run. It counts payments from the bank's data rather than the
// application's.
type report struct {
	Payouts       int `json:"payouts"`
	DoubleEffects int `json:"double_effects"` // duplicate transfers within a try, or duplicate payments of a payout
	Lost          int `json:"lost"`           // payouts that the bank or the table does not show as paid
	Unknown       int `json:"unknown"`        // payouts whose order still has an unknown outcome
	PaidAgain     int `json:"paid_again"`     // payouts that needed a second try
}

func (sim *simulation) report(ctx context.Context) (r report, _ error) {
	for id := range sim.bank.scenarios {
		p, err := sim.app.Table.Get(ctx, id)
		if err != nil {
			return r, err
		}
		order, err := dedupe.StatusOf[string](ctx, sim.app.Dedupe, p.Key())
		if err != nil {
			return r, err
		}
		r.add(p, order.State, sim.bank.transfersOf(id))
	}
	return r, nil
}

func (r *report) add(p pay.Payout, state dedupe.State, transfers []pay.AcceptedTransfer) {
	tries := map[int]bool{}
	byStatus := make(map[pay.Status]int)
	for _, t := range transfers {
		tries[t.Try] = true
		byStatus[t.Status]++
	}
	r.Payouts++
	r.DoubleEffects += max(len(transfers)-len(tries), byStatus[pay.Paid]+byStatus[pay.Pending]-1)
	if byStatus[pay.Paid] == 0 || p.Status != pay.Paid {
		r.Lost++
	}
	if state == dedupe.StateUnknown {
		r.Unknown++
	}
	if p.Try > 1 {
		r.PaidAgain++
	}
}

func (r *report) err() error {
	if r.DoubleEffects+r.Lost+r.Unknown > 0 {
		return errors.New("not every payout was paid exactly once")
	}
	return nil
}
