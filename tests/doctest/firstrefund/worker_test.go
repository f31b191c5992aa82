package firstrefund //nolint:testpackage // Users copy this test into their own main package.

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/claimonce/claimonce/consumer/consumertest"
)

// fakeBank pays every request, including duplicates.
type fakeBank struct{ paid []string }

func (b *fakeBank) Refund(ctx context.Context, reference string, _ Refund) (Entry, error) {
	if err := ctx.Err(); err != nil { // This check lets EveryCrash inject a crash here too.
		return Entry{}, err
	}
	b.paid = append(b.paid, reference)
	return Entry{ID: "re_1", Status: "paid"}, nil
}

func (b *fakeBank) Search(_ context.Context, reference string) ([]Entry, error) {
	if slices.Contains(b.paid, reference) {
		return []Entry{{ID: "re_1", Status: "paid"}}, nil
	}
	return nil, nil
}

func TestRefundIsPaidOnceAfterAnyCrash(t *testing.T) {
	t.Parallel()
	consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
		bank := &fakeBank{}
		m := consumertest.Message("refund-17", Refund{Charge: "ch_1", Cents: 4200})
		status := w.Run(config(bank), m, m)
		if status != consumertest.Completed || len(bank.paid) != 1 {
			t.Errorf("got %s with %d refunds, want completed with 1", status, len(bank.paid))
		}
	})
}

// failingBank times out on a configurable number of initial requests and searches, and declines every later request.
type failingBank struct {
	timeouts, failedSearches int
	entries                  []Entry
	requests                 int
}

func (b *failingBank) Refund(context.Context, string, Refund) (Entry, error) {
	b.requests++
	if b.requests <= b.timeouts {
		return Entry{}, errors.New("timeout")
	}
	return Entry{}, errDisputed
}

func (b *failingBank) Search(context.Context, string) ([]Entry, error) {
	if b.failedSearches > 0 {
		b.failedSearches--
		return nil, errors.New("timeout")
	}
	return b.entries, nil
}

func TestBankFailuresProduceDocumentedOutcomes(t *testing.T) {
	t.Parallel()
	declined, pending := []Entry{{"re_1", "declined"}}, []Entry{{"re_2", "pending"}}
	both := slices.Concat(declined, pending)
	for name, c := range map[string]struct {
		bank         failingBank
		cents        int
		want         consumertest.Status
		wantRequests int
	}{
		"no amount":     {failingBank{}, 0, consumertest.DeadLettered, 0},
		"decline":       {failingBank{}, 1, consumertest.DeadLettered, 1},
		"lost decline":  {failingBank{timeouts: 1, entries: declined}, 1, consumertest.Unknown, 2},
		"failed search": {failingBank{timeouts: 1, failedSearches: 1, entries: pending}, 1, consumertest.Completed, 1},
		"two entries":   {failingBank{timeouts: 1, entries: both}, 1, consumertest.Completed, 1},
	} {
		m := consumertest.Message("refund-17", Refund{Charge: "ch_1", Cents: c.cents})
		if got := consumertest.New(t).Run(config(&c.bank), m); got != c.want || c.bank.requests != c.wantRequests {
			t.Errorf("%s: got %s with %d requests, want %s with %d", name, got, c.bank.requests, c.want, c.wantRequests)
		}
	}
}

// statusBank responds to every request with an id and a status, and never with an error.
type statusBank struct {
	status, searchStatus string
	requests, searches   int
}

func (b *statusBank) Refund(context.Context, string, Refund) (Entry, error) {
	b.requests++
	return Entry{ID: "re_1", Status: b.status}, nil
}

func (b *statusBank) Search(context.Context, string) ([]Entry, error) {
	b.searches++
	return []Entry{{ID: "re_1", Status: b.searchStatus}}, nil
}

func TestRefundStatusDeterminesTheOutcome(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		status, searchStatus string
		want                 consumertest.Status
		wantLookup           bool
	}{
		"declined":                {"declined", "declined", consumertest.DeadLettered, false},
		"pending":                 {"pending", "pending", consumertest.Completed, false},
		"unrecognized":            {"in_review", "in_review", consumertest.Unknown, true},
		"unrecognized, then paid": {"in_review", "paid", consumertest.Completed, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bank := &statusBank{status: c.status, searchStatus: c.searchStatus}
			m := consumertest.Message("refund-17", Refund{Charge: "ch_1", Cents: 4200})
			if got := consumertest.New(t).Run(config(bank), m, m); got != c.want || bank.requests != 1 {
				t.Errorf("got %s with %d requests, want %s with 1", got, bank.requests, c.want)
			}
			if (bank.searches > 0) != c.wantLookup {
				t.Errorf("got %d searches, want a lookup: %t", bank.searches, c.wantLookup)
			}
		})
	}
}
