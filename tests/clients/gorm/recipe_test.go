package gorm_test

import (
	"context"
	"database/sql"

	"gorm.io/gorm"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/postgres"
)

// This file contains the GORM recipe from docs/postgres.md.

// gormTx is postgres.Tx for GORM.
func gormTx[R any](ctx context.Context, op *dedupe.Operation, db *gorm.DB, f func(*gorm.DB) (R, error)) (R, error) {
	pool, err := db.DB()
	if err != nil {
		var zero R
		return zero, err
	}
	return postgres.SQLTx(ctx, op, pool, func(sqlTx *sql.Tx) (R, error) {
		tx := db.WithContext(ctx) // WithContext returns a copy, so the next line does not modify db.
		tx.Statement.ConnPool = sqlTx
		return f(tx)
	})
}

type Entry struct {
	ID     int64 `json:"-"`
	Amount int
	Fees   []Fee
}

type Fee struct {
	ID, EntryID int64
	Amount      int
}

type ledger struct{ db *gorm.DB }

func (l ledger) book(ctx context.Context, op *dedupe.Operation, e Entry) (int64, error) {
	return gormTx(ctx, op, l.db, func(tx *gorm.DB) (int64, error) {
		err := tx.Create(&e).Error
		return e.ID, err
	})
}
