// Package pay sends payouts through a bank that ignores idempotency keys, responds "pending", and reports the outcome
// days later. To use it, copy the package, implement [Bank], and keep either dynamo.go or postgres.go. See
// examples/payout/README.md for details.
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
	RequestOperation = "request-payout" // enqueues the worker's message through the outbox
)

// An HTTP API should report these errors to its client as 400, 404 and 409, respectively.
var (
	ErrInvalid  = errors.New("a payout needs valid ids and a positive amount")
	ErrNotFound = errors.New("no such payout")
	ErrConflict = errors.New("the payout is not in the expected state")
)

// A Status describes the progress of a payout's current try.
type Status string

// Within one try, the status only moves down this list.
const (
	Requested Status = "requested" // The bank may or may not have received the order.
	Pending   Status = "pending"   // The bank has accepted the order.
	Paid      Status = "paid"      // The bank has sent the money.
	Failed    Status = "failed"    // The bank declined the order, or the money was returned.
	Closed    Status = "closed"    // An operator has taken over. No further tries are allowed.
)

// An Order describes one try at sending a payout. It is the body of the worker's message.
type Order struct {
	PayoutID string `json:"payout_id"`
	Try      int    `json:"try"`
	Account  string `json:"account"`
	Cents    int64  `json:"cents"`
}

// Key returns the order's idempotency key. Each try has its own key; otherwise the worker would skip the second try as
// a duplicate.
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

	Owner       string    `json:"owner"` // the customer who requested the payout; never changes
	Status      Status    `json:"status"`
	TransferID  string    `json:"transfer_id"` // empty until the bank is known to have accepted the order
	ClosedBy    string    `json:"closed_by"`   // the only operator who may pay a closed payout manually
	RequestedAt time.Time `json:"requested_at"`
	Version     int       `json:"version"` // for optimistic locking; incremented by every save
}

// IsOpen reports whether the payout is still awaiting its outcome.
func (p Payout) IsOpen() bool { return p.Status == Requested || p.Status == Pending }

// A Table stores payouts, with optimistic locking.
type Table interface {
	// Get returns the latest version of a row, or ErrNotFound. It must not read from a replica or a cache.
	Get(ctx context.Context, id string) (Payout, error)
	// Save updates the row and increments its version. It returns ErrConflict unless the row exists with p.Version.
	Save(ctx context.Context, p Payout) error
	// SaveAndSend is like Save, but also writes an outbox message in the same transaction. If p.Version is 0, it
	// inserts the row.
	SaveAndSend(ctx context.Context, p Payout, key dedupe.Key, message dedupe.OutboxMessage) error
	// ListOpen returns the ids of the requested and pending payouts.
	ListOpen(ctx context.Context) ([]string, error)
}

// An AcceptedTransfer is what the bank reports about an order that it has accepted.
type AcceptedTransfer struct {
	Order // from the transfer's metadata

	ID        string
	Reference string
	Status    Status // Paid, Failed (only if the transfer can never be paid), or Pending for any other bank status
}

// A Bank is your client for the bank's API.
type Bank interface {
	// Transfer orders a transfer with a single request. It wraps the error in dedupe.Permanent only if the bank
	// declined the order.
	Transfer(ctx context.Context, reference string, o Order) (id string, err error)
	// Find looks up a transfer by reference, whatever its status. It must return an error if the result is uncertain.
	Find(ctx context.Context, reference string) (id string, found bool, err error)
	// List returns all transfers whose metadata has the payout's id. It must be as complete and current as Find.
	List(ctx context.Context, payoutID string) ([]AcceptedTransfer, error)
	// Get returns a transfer with its current status.
	Get(ctx context.Context, id string) (AcceptedTransfer, error)
	// Statement returns the payout transfers ordered in the given period. Each appears once, with its current status.
	Statement(ctx context.Context, from, to time.Time) ([]AcceptedTransfer, error)
}
