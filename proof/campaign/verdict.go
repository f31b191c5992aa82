package main

import (
	"fmt"
	"maps"
	"slices"

	"github.com/claimonce/claimonce/store"
)

// Verdict is what the provider's journal and the records say about the operations that were asked for.
type Verdict struct {
	Operations   int `json:"operations"`
	TwoSteps     int `json:"two_steps"`      // operations that make a hold before the payment
	Effects      int `json:"effects"`        // of both steps
	Holds        int `json:"holds"`          // the part of Effects that are holds
	Double       int `json:"double_effects"` // effects beyond a step's first
	DoubleHolds  int `json:"double_holds"`   // the part of Double that are holds
	Failed       int `json:"failed"`         // declined, and correctly without payment
	Lost         int `json:"lost"`           // unfinished, or a step was neither performed nor declined
	Contradicted int `json:"contradicted"`   // record and journal disagree
	Strange      int `json:"strange"`        // effects that nobody asked for
}

// An order is what a producer asked for, and what the provider will decline.
type order struct{ twoSteps, holdDeclined, declined bool }

// effects counts the effects of each step of one operation.
type effects struct{ holds, payments int }

// An ending is what the record of an operation says.
type ending struct {
	state    store.State
	halfDone bool
}

// judge compares orders, effects and records. All three are listed by the operation's key.
func judge(made map[string]order, paid map[string]effects, records map[string]ending) (v Verdict, wrong []string) {
	v.Operations = len(made)
	note := func(n *int, by int, key, what string) {
		*n += by
		wrong = append(wrong, fmt.Sprintf("%s: %s; %+v, record %v", key, what, paid[key], records[key].state))
	}
	for _, key := range slices.Sorted(maps.Keys(paid)) {
		n := paid[key]
		v.Effects, v.Holds = v.Effects+n.holds+n.payments, v.Holds+n.holds
		o, asked := made[key]
		switch again := max(n.holds-1, 0); {
		case !asked:
			note(&v.Strange, n.holds+n.payments, key, "nobody asked for it")
		case !o.twoSteps && n.holds > 0:
			note(&v.Strange, n.holds, key, "nobody asked for a hold")
		case again > 0 || n.payments > 1:
			v.DoubleHolds += again
			note(&v.Double, again+max(n.payments-1, 0), key, "a step took effect more than once")
		}
	}
	for _, key := range slices.Sorted(maps.Keys(made)) {
		o, n, end := made[key], paid[key], records[key]
		if o.twoSteps {
			v.TwoSteps++
		}
		switch failed := end.state == store.StateFailed; {
		case end.state != store.StateCompleted && !failed, o.lacks(n):
			note(&v.Lost, 1, key, "lost")
		case (n.payments > 0) == failed, failed && (n.holds > 0) != end.halfDone:
			note(&v.Contradicted, 1, key, "record and journal differ")
		case failed:
			v.Failed++
		}
	}
	return v, wrong
}

// lacks reports whether a step was skipped that should have taken effect.
func (o order) lacks(n effects) bool {
	if o.twoSteps && n.holds == 0 {
		return !o.holdDeclined || n.payments > 0
	}
	return n.payments == 0 && !o.declined
}
