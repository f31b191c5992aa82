package audittrail

import (
	"context"
	"slices"
	"time"

	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
)

// History implements [audit.Reader] with one indexed query.
func (t *Table) History(ctx context.Context, key store.Key) ([]audit.Entry, error) {
	entries, err := t.read(ctx, `key_hash = $1`, key.Hash())
	// The hash has only 64 bits. A collision must not show another tenant's entries.
	return slices.DeleteFunc(entries, func(e audit.Entry) bool {
		return e.Tenant != key.Tenant || e.Operation != key.Operation
	}), err
}

// Decisions implements [audit.Reader] with one indexed query.
func (t *Table) Decisions(ctx context.Context, since time.Time) ([]audit.Entry, error) {
	return t.read(ctx, `operator IS NOT NULL AND time >= $1`, since)
}

// Dropped returns the entries that mark missing entries, from since on.
func (t *Table) Dropped(ctx context.Context, since time.Time) ([]audit.Entry, error) {
	return t.read(ctx, `event = 'dropped' AND time >= $1`, since)
}

func (t *Table) read(ctx context.Context, where string, arg any) (entries []audit.Entry, err error) {
	statement := `SELECT json_agg(entry ORDER BY time, id COLLATE "C") FROM claimonce_audit WHERE ` + where
	err = t.table.Query(ctx, t.table.Pool, statement, []any{arg}, &entries)
	return entries, wrap("read", err)
}
