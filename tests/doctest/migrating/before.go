package migrating

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5/pgxpool"
)

// An Order is a message's JSON body.
type Order struct {
	ID    string `json:"order_id"`
	Cents int    `json:"cents"`
}

// ErrCardDeclined is the service's own error for a decline.
var ErrCardDeclined = errors.New("card declined")

// A Service charges orders, and notes each charge in the table payments.
type Service struct {
	db         *pgxpool.Pool
	oldGateway interface {
		Charge(context.Context, Order) error
	}
	gateway *Gateway
}

// Charge is the old code. The receive loop called it, and the HTTP route still does.
func (s *Service) Charge(ctx context.Context, o Order) error {
	inserted, err := s.db.Exec(ctx,
		`INSERT INTO payments (order_id, state) VALUES ($1, 'pending') ON CONFLICT DO NOTHING`, o.ID)
	if err != nil {
		return err
	}
	if inserted.RowsAffected() == 0 {
		return nil // the guard against duplicates
	}
	err = s.oldGateway.Charge(ctx, o)
	if errors.Is(err, ErrCardDeclined) {
		return s.setState(ctx, o, "declined")
	}
	if err != nil {
		return err
	}
	return s.setState(ctx, o, "paid")
}

func (s *Service) setState(ctx context.Context, o Order, state string) error {
	_, err := s.db.Exec(ctx, `UPDATE payments SET state = $2 WHERE order_id = $1 AND state = 'pending'`, o.ID, state)
	return err
}
