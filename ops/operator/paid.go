package operator

import (
	"fmt"
	"slices"

	"github.com/claimonce/claimonce/dedupe"
)

// An Order is an operation that a producer has asked for.
type Order struct {
	Key   dedupe.Key
	Steps []string // every step of a successful run; each round by its whole name, as in "pay/line-7"

	// Compensations are the steps that run only after a decline, such as the release of a hold.
	Compensations []string
}

func (o Order) allSteps() []string { return append(slices.Clip(o.Steps), o.Compensations...) }

func (o Order) isCompensation(step string) bool { return slices.Contains(o.Compensations, step) }

// Payments sorts orders by what the providers have booked.
type Payments struct {
	Paid   []dedupe.Key // Every step was booked, so these are safe to import.
	Partly []PartlyPaid // An import would skip their other steps, and a new run would repeat the booked ones.
	Unpaid []dedupe.Key // No step was booked, or the statement is outdated. Ask the provider about these.

	// Compensated orders have a booked compensation. Their other steps must never run: a hold, say, is gone.
	Compensated []PartlyPaid

	// Differences are the steps that were booked [Twice], and the lines that belong to no order, as [NoRecord].
	// Explain each of those lines before you trust Unpaid: the order may lack a step, or have a misspelled key.
	Differences []Difference
	Foreign     []Line // as in a [Comparison]
}

// A PartlyPaid order has some of its steps in the statements.
type PartlyPaid struct {
	Key              dedupe.Key
	Booked, Unbooked []string
}

// FindPaid says which orders the lines have paid, after their records were lost. It derives the steps' keys from the
// orders alone, and reads no store. Give it each key once, and the lines of all providers.
// Each line counts as paid, so leave out the refused requests, and keep the pending ones.
func FindPaid(orders []Order, lines []Line) (Payments, error) {
	booked := make([][][]int32, len(orders)) // the lines of each step of each order
	for i, order := range orders {
		if slices.ContainsFunc(order.Steps, order.isCompensation) {
			return Payments{}, fmt.Errorf("operator: the order %v has a step that is a compensation too", order.Key)
		}
		if len(order.Steps) == 0 { // All of no steps would count as booked.
			return Payments{}, fmt.Errorf("operator: the order %v has no steps; name them all", order.Key)
		}
		booked[i] = make([][]int32, len(order.allSteps()))
	}
	b := newBookings(lines)
	for _, search := range keySearches() {
		if b.keyedLeft == 0 {
			break
		}
		for i, order := range orders {
			for j, step := range order.allSteps() {
				booked[i][j] = append(booked[i][j], b.takeKeys(order.Key, step, counters{}, search)...)
			}
		}
	}
	var p Payments
	for i, order := range orders {
		p.add(order, booked[i], b)
	}
	withKeys := b.filesWithKeys()
	unexplained, foreign := b.rest(func(file string) bool { return withKeys[file] })
	p.Differences = append(p.Differences, unexplained...)
	p.Foreign = foreign
	return p, nil
}

func (p *Payments) add(order Order, booked [][]int32, b *bookings) {
	partly := PartlyPaid{Key: order.Key}
	steps := order.allSteps()
	for j, step := range steps {
		if slices.Contains(steps[:j], step) {
			continue
		}
		lines := b.distinct(booked[j])
		if len(lines) > 1 {
			p.Differences = append(p.Differences, Difference{Kind: Twice, Key: order.Key, Step: step, Lines: lines})
		}
		if len(lines) > 0 {
			partly.Booked = append(partly.Booked, step)
		} else if !order.isCompensation(step) {
			partly.Unbooked = append(partly.Unbooked, step)
		}
	}
	switch {
	case slices.ContainsFunc(partly.Booked, order.isCompensation):
		p.Compensated = append(p.Compensated, partly)
	case len(partly.Unbooked) == 0:
		p.Paid = append(p.Paid, order.Key)
	case len(partly.Booked) == 0:
		p.Unpaid = append(p.Unpaid, order.Key)
	default:
		p.Partly = append(p.Partly, partly)
	}
}
