package main

import (
	"context"
	"database/sql"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/fakebank"
	"github.com/claimonce/claimonce/store/postgres"
)

// With -postgres, each refund and charge books its payment in a ledger, in the transaction that completes the
// operation. The ledger has no unique constraint, because one would hide a double booking.
const (
	createLedgerSQL = "CREATE TABLE ledger (payment_id text)"
	bookPaymentSQL  = "INSERT INTO ledger VALUES ($1)"
)

// book adds a payment to the ledger and returns its ID. Refunds use Tx, and charges use SQLTx.
func (h routeHandler) book(ctx context.Context, op *dedupe.Operation, id string, r paymentRequest) (string, error) {
	// The transaction stays open until the handler returns, so this delay lets kills and pauses interrupt it.
	defer sleep(time.Duration(r.After) * time.Millisecond)
	if h.route == routeRefund {
		return postgres.Tx(ctx, op, func(tx pgx.Tx) (string, error) {
			_, err := tx.Exec(ctx, bookPaymentSQL, id)
			return id, err
		})
	}
	return postgres.SQLTx(ctx, op, h.ledger, func(tx *sql.Tx) (string, error) {
		_, err := tx.ExecContext(ctx, bookPaymentSQL, id)
		return id, err
	})
}

// A ledgerCheck is the result of comparing the ledger with the provider's journal.
type ledgerCheck struct {
	Rows     int
	Double   int // rows that repeat an earlier row
	Unbooked int // refunds and charges that were paid but have no row
	Unpaid   int // booked IDs that are not the payment of any refund or charge
}

func (d *database) checkLedger(ctx context.Context, journal []fakebank.Receipt) (*ledgerCheck, error) {
	var booked []string
	if err := d.pool.QueryRow(ctx, "SELECT array_agg(payment_id) FROM ledger").Scan(&booked); err != nil {
		return nil, err
	}
	return compareLedger(booked, journal), nil
}

func compareLedger(booked []string, journal []fakebank.Receipt) *ledgerCheck {
	unmatched := map[string]bool{}
	for _, id := range booked {
		unmatched[id] = true
	}
	c := &ledgerCheck{Rows: len(booked), Double: len(booked) - len(unmatched)}
	for _, r := range journal {
		if parseOperationID(r.Operation).Operation == routePayout || strings.HasPrefix(r.Reference, stepHold) {
			continue
		}
		if !unmatched[r.ID] {
			c.Unbooked++
		}
		delete(unmatched, r.ID)
	}
	c.Unpaid = len(unmatched)
	return c
}
