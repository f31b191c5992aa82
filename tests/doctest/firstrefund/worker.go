// Package firstrefund is the example worker from docs/refunds.md.
package firstrefund

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/store/dynamo"
)

// Refund is a message's JSON body.
type Refund struct {
	Charge string `json:"charge"`
	Cents  int    `json:"cents"`
}

// Bank is your client for the provider.
type Bank interface {
	Refund(ctx context.Context, reference string, r Refund) (Entry, error)
	Search(ctx context.Context, reference string) ([]Entry, error)
}

// Entry is the bank's record of one refund.
type Entry struct{ ID, Status string }

type refunder struct{ bank Bank }

func config(bank Bank) consumer.Config {
	r := refunder{bank}
	return consumer.Config{
		Operation: "refund",
		Source:    sqs.Queue(os.Getenv("QUEUE_URL")),
		Store:     dynamo.Table("claimonce"),
		Handler:   consumer.Call(r.refund),
		Recovery:  reconcile.Lookup(2*time.Minute, r.find),
		Timeout:   time.Minute,
	}
}

var errDisputed = errors.New("the charge is disputed") // Your client returns this when the bank declines.

func (r refunder) refund(ctx context.Context, downstreamKey string, req Refund) (string, error) {
	if req.Charge == "" || req.Cents <= 0 { // A missing or misspelled JSON field arrives as zero.
		return "", dedupe.Permanent(errors.New("invalid refund"))
	}
	entry, err := r.bank.Refund(ctx, downstreamKey, req)
	if errors.Is(err, errDisputed) {
		return "", dedupe.Permanent(err) // The bank said no, so nothing was paid.
	}
	if err != nil {
		return "", err // A timeout or a 503 can come after the payment.
	}
	switch entry.Status {
	case "paid", "pending":
		return entry.ID, nil
	case "declined": // A declined refund can have an id and no error.
		return "", dedupe.Permanent(fmt.Errorf("refund %s was declined", entry.ID))
	default: // The bank may have paid, so the error is not Permanent.
		return "", fmt.Errorf("refund %s has the unrecognized status %q", entry.ID, entry.Status)
	}
}

func (r refunder) find(ctx context.Context, q reconcile.Query) (id string, found bool, err error) {
	entries, err := r.bank.Search(ctx, q.DownstreamKey)
	if err != nil {
		return "", false, err
	}
	for _, entry := range entries {
		switch entry.Status {
		case "paid", "pending":
			return entry.ID, true, nil
		case "declined": // Another attempt may have been accepted, so keep looking.
		default:
			return "", false, fmt.Errorf("refund %s has the unrecognized status %q", entry.ID, entry.Status)
		}
	}
	return "", false, nil
}
