// Package pay sends payouts through a bank that ignores idempotency keys, responds "pending", and reports the outcome
// days later. Copy it, implement [Bank], and keep either dynamo.go or postgres.go. docs/payouts.md explains it.
//
// claimonce makes sure that each try orders at most one transfer. The payouts table makes sure that a new try begins
// only after the previous one has failed.
package pay

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

// The operation names are part of each stored key, so never change them.
const (
	Operation        = "payout"         // orders a transfer
	RequestOperation = "request-payout" // stores the message that asks for it
)

// The errors that an API reports to its client, as 400, 404 and 409.
var (
	ErrInvalid  = errors.New("a payout needs valid ids and a positive amount")
	ErrNotFound = errors.New("no such payout")
	ErrConflict = errors.New("the payout is not in the expected state")
)

// A Status says how far a try has come.
type Status string

// Within one try, the status only moves down this list.
const (
	Requested Status = "requested" // The bank may or may not have the order.
	Pending   Status = "pending"   // The bank has accepted the order.
	Paid      Status = "paid"      // The bank has sent the money.
	Failed    Status = "failed"    // The bank has declined the order, or the money has come back.
	Closed    Status = "closed"    // An operator has taken over. No try can follow.
)

// An Order is one try to pay a payout. It is the body of the worker's message.
type Order struct {
	PayoutID string `json:"payout_id"`
	Try      int    `json:"try"`
	Account  string `json:"account"`
	Cents    int64  `json:"cents"`
}

// Key returns the idempotency key. Each try has its own, or the worker would skip the second try as a duplicate.
func (o Order) Key() dedupe.Key {
	return dedupe.Key{Operation: Operation, ID: fmt.Sprintf("%s:%d", o.PayoutID, o.Try)}
}

// Labels shows the amount to operators.
func (o Order) Labels() map[string]string {
	return map[string]string{"cents": strconv.FormatInt(o.Cents, 10)}
}

// A Payout is a row of the payouts table. It describes the latest try.
type Payout struct {
	Order

	Owner       string    `json:"owner"` // the customer who has requested it; never changes
	Status      Status    `json:"status"`
	TransferID  string    `json:"transfer_id"` // empty until the bank is known to have accepted the order
	ClosedBy    string    `json:"closed_by"`   // the only operator who may pay it by hand
	RequestedAt time.Time `json:"requested_at"`
	Version     int       `json:"version"` // how often the row had been saved when it was read
}

// IsOpen reports whether the payout still waits for its outcome.
func (p Payout) IsOpen() bool { return p.Status == Requested || p.Status == Pending }

// A Table stores payouts, with optimistic locking.
type Table interface {
	// Get returns the latest version of a row, or ErrNotFound. It must not read from a replica or a cache.
	Get(ctx context.Context, id string) (Payout, error)
	// Save updates the row and increments its version. It returns ErrConflict unless the row exists with p.Version.
	Save(ctx context.Context, p Payout) error
	// SaveAndSend is Save with an outbox message in the same transaction. Version 0 inserts the row.
	SaveAndSend(ctx context.Context, p Payout, key dedupe.Key, message dedupe.OutboxMessage) error
	// ListOpen returns the ids of the requested and pending payouts.
	ListOpen(ctx context.Context) ([]string, error)
}

// An AcceptedTransfer is what the bank reports about an order that it has accepted.
type AcceptedTransfer struct {
	Order // from the transfer's metadata

	ID        string
	Reference string
	Status    Status // Paid, Failed if the transfer can never pay, and Pending for every other status of the bank
}

// A Bank is your client of the bank's API.
type Bank interface {
	// Transfer makes one request. It wraps its error in dedupe.Permanent only if the bank has declined the order.
	Transfer(ctx context.Context, reference string, o Order) (id string, err error)
	// Find searches the transfers of every status. It returns an error unless it is sure of its result.
	Find(ctx context.Context, reference string) (id string, found bool, err error)
	// List returns all transfers whose metadata has the payout's id. It must be as complete and current as Find.
	List(ctx context.Context, payoutID string) ([]AcceptedTransfer, error)
	// Get returns a transfer with its current status.
	Get(ctx context.Context, id string) (AcceptedTransfer, error)
	// Statement returns the payouts' transfers that were ordered in the period, each once and with its current status.
	Statement(ctx context.Context, from, to time.Time) ([]AcceptedTransfer, error)
}
