package audittrail

import (
	"context"
	"slices"
	"time"

	"github.com/claimonce/claimonce/ops/audit"
)

// HistoryByHash implements [audit.Reader] with one indexed query.
func (t *Table) HistoryByHash(ctx context.Context, tenant, operation, hash string) ([]audit.Entry, error) {
	entries, err := t.read(ctx, `key_hash = $1`, hash)
	// The hash has only 64 bits. A collision must not show another tenant's entries.
	return slices.DeleteFunc(entries, func(e audit.Entry) bool {
		return e.Tenant != tenant || e.Operation != operation
	}), err
}

// Outcomes implements [audit.Reader] with one indexed query.
func (t *Table) Outcomes(ctx context.Context, since time.Time, limit int) ([]audit.Entry, bool, error) {
	all, err := t.read(ctx, `outcome IS NOT NULL AND time >= $1 ORDER BY time DESC, id COLLATE "C" DESC LIMIT $2`,
		since, limit+1)
	return all[max(0, len(all)-limit):], len(all) > limit, err
}

// Decisions implements [audit.Reader] with one indexed query.
func (t *Table) Decisions(ctx context.Context, since time.Time) ([]audit.Entry, error) {
	return t.read(ctx, `operator IS NOT NULL AND time >= $1`, since)
}

// Dropped returns the entries that mark missing entries, from since on.
func (t *Table) Dropped(ctx context.Context, since time.Time) ([]audit.Entry, error) {
	return t.read(ctx, `event = 'dropped' AND time >= $1`, since)
}

// read returns the entries of some rows. A worker may write any entry, but not the column operator. So an entry that
// names an operator without that column is [audit.Entry.Unverified].
func (t *Table) read(ctx context.Context, where string, args ...any) (entries []audit.Entry, err error) {
	statement := `SELECT json_agg(json_build_object('Entry', entry, 'Decided', operator IS NOT NULL)
		ORDER BY time, id COLLATE "C")
		FROM (SELECT time, id, operator, entry FROM claimonce_audit WHERE ` + where + `) AS found`
	var rows []struct {
		Entry   audit.Entry
		Decided bool
	}
	if err := t.table.Query(ctx, t.table.Pool, statement, args, &rows); err != nil {
		return nil, wrap("read", err)
	}
	for _, row := range rows {
		if row.Entry.Operator != "" && !row.Decided {
			row.Entry = row.Entry.Unverified()
		}
		entries = append(entries, row.Entry)
	}
	return entries, nil
}
