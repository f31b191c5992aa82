package main

import (
	"errors"

	"github.com/claimonce/claimonce/store"
)

// A report is the last line of a run. Except for Unknown, it comes from the providers' books, not from the records.
type report struct {
	Payouts       int `json:"payouts"`
	DoubleEffects int `json:"double_effects"` // holds, transfers and ends of holds beyond the first of a payout
	Lost          int `json:"lost"`           // payouts that lack an effect
	Unknown       int `json:"unknown"`        // records whose outcome is still unknown
	Reversed      int `json:"reversed"`       // payouts whose money went back to the customer
}

func (w *world) report() (r report) {
	for account, n := range w.books.counts() {
		r.add(w.books.scripts[account].end, n)
	}
	for rec := range w.records.All() {
		if rec.State == store.StateUnknown {
			r.Unknown++
		}
	}
	return r
}

// add counts one payout. n says how often each of its calls has taken effect.
func (r *report) add(e end, n map[call]int) {
	r.Payouts++
	r.DoubleEffects += max(n[reserve]-1, 0) + max(n[transfer]-1, 0) + max(n[capture]+n[release]-1, 0)
	last := release
	if e == pays {
		last = capture
	}
	if n[reserve] == 0 || n[transfer] == 0 && e != declines || n[last] == 0 {
		r.Lost++
	}
	if n[release] > 0 {
		r.Reversed++
	}
}

func (r *report) verdict() error {
	if r.DoubleEffects+r.Lost+r.Unknown > 0 {
		return errors.New("not every payout took effect exactly once")
	}
	return nil
}
