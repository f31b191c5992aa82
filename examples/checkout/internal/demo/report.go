package demo

import (
	"context"
	"errors"
	"slices"

	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// The example's README explains the fields of a report.
type report struct {
	Payments      int     `json:"payments"`
	Charges       int     `json:"charges"`
	DoubleCharges int     `json:"double_charges"`
	Lost          int     `json:"lost"`
	Replayed      int64   `json:"replayed"`
	Unknown       int     `json:"unknown"`
	Seconds       float64 `json:"seconds"`
}

// compare checks the receipts that customers saw against the provider's. It believes nothing that claimonce stored.
func compare(seen, charged map[string][]string) report {
	r := report{Payments: len(seen)}
	for _, ids := range charged {
		r.Charges += len(ids)
		r.DoubleCharges += len(ids) - 1
	}
	for key, ids := range seen {
		if slices.ContainsFunc(ids, func(id string) bool { return !slices.Contains(charged[key], id) }) {
			r.Lost++
		}
	}
	return r
}

func (r report) verdict() error {
	if r.Charges != r.Payments || r.DoubleCharges+r.Lost+r.Unknown > 0 {
		return errors.New("not every payment was charged once and resolved")
	}
	return nil
}

// countUnresolved counts the records of the API and the worker that still need work.
func countUnresolved(ctx context.Context) (unresolved int, _ error) {
	records := dynamo.Table(table)
	for q := (store.Query{Whole: true}); ; {
		page, err := records.List(ctx, q)
		for _, rec := range page.Records {
			if rec.State != store.StateCompleted || rec.Undispatched() {
				unresolved++
			}
		}
		if q.Page = page.Next; q.Page == "" {
			return unresolved, err
		}
	}
}
