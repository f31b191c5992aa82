package postgres

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/postgres/internal/pgtable"
)

// This file lists records. Partial indexes serve two queries: operations that may need a reconciler or an operator
// (needs_attention), and outbox messages that are waiting to be published (awaits_relay). Any other query pages through
// the whole table and, like DynamoDB's parallel Scan, can be split into segments, each covering a range of ids.

// List returns one page of records, using a single query; see [store.Capabilities]. The default page size is 1,000
// rows. Records that are corrupt or have a newer schema version are omitted. List does not wait for replication to a
// standby, so load a record before you act on it.
func (s *Store) List(ctx context.Context, q store.Query) (store.Page, error) {
	p := pageQuery{afterID: q.Cursor, limit: q.Limit, selectExpr: "record - 'result'"}
	switch {
	case q.Attention && q.Unknown:
		p.where = "needs_attention AND state = 'unknown'"
	case q.Attention:
		p.where = "needs_attention"
	case q.AwaitingRelay:
		p.where = "awaits_relay"
	case q.Segment < 0 || q.Segment >= max(q.TotalSegments, 1):
		return store.Page{}, fmt.Errorf("postgres: list: invalid segment %d of %d: segments are numbered from 0",
			q.Segment, q.TotalSegments)
	case q.Full:
		return s.listFullRecords(ctx, q)
	default:
		p.segment = q.Segment
		p.totalSegments = q.TotalSegments
		p.selectExpr = `CASE WHEN state <> 'completed' OR record ? 'outbox_count' THEN record - 'result' END`
	}
	page, err := s.readPage(ctx, p)
	page.Records = slices.DeleteFunc(page.Records, func(rec store.Record) bool { return !q.Matches(rec) })
	return page, wrapError("list", err)
}

// listFullRecords handles a query that has Full set.
func (s *Store) listFullRecords(ctx context.Context, q store.Query) (store.Page, error) {
	var states []string
	for _, state := range q.States {
		states = append(states, state.String())
	}
	page, err := s.readPage(ctx, pageQuery{
		afterID: q.Cursor, limit: q.Limit, segment: q.Segment, totalSegments: q.TotalSegments,
		onCorrupt: q.OnUnreadable, args: []any{states, timeOrNull(q.ClaimedBefore)},
		// An unset filter is passed as NULL and matches every row.
		selectExpr: `CASE WHEN (state = ANY ($4) AND claimed_at < $5) IS NOT FALSE THEN record END`,
	})
	return page, wrapError("list", err)
}

// Size estimates the number of records from the server's statistics. Deleted rows may count until the next
// ANALYZE.
func (s *Store) Size(ctx context.Context) (size store.TableSize, err error) {
	name, err := s.table.FullName(ctx)
	if err == nil {
		// The live tuple count resets to 0 after a crash, restore or failover, but reltuples keeps the count from the
		// last ANALYZE.
		const statement = `SELECT greatest(pg_stat_get_live_tuples(oid), reltuples::bigint)
			FROM pg_class WHERE oid = $1::text::regclass`
		err = pgtable.ScanRow(ctx, s.table.Reader(), statement, []any{name}, &size.Records)
	}
	return size, wrapError("size", err)
}

// A pageQuery selects one page of rows, ordered by id.
type pageQuery struct {
	afterID                string // the last id of the previous page, in hexadecimal
	limit                  int
	segment, totalSegments int
	where                  string // optional SQL filter; must be backed by an index so that limit bounds the work
	selectExpr             string // SQL expression to return for each row; a NULL result skips the row
	args                   []any  // additional query parameters, starting at $4
	onCorrupt              func(id string, err error)
}

// readPage reads one page with one query.
func (s *Store) readPage(ctx context.Context, p pageQuery) (page store.Page, err error) {
	from, to := scanSegmentStart(p.segment, p.totalSegments), scanSegmentStart(p.segment+1, p.totalSegments)
	if p.afterID != "" {
		from, err = hex.DecodeString(p.afterID)
		if err != nil || len(from) != sha256.Size {
			return page, errors.New("invalid cursor: pass the NextCursor of the previous page")
		}
	}
	limit := cmp.Or(max(p.limit, 0), pgtable.BatchSize)
	ctx, cancel := context.WithTimeout(ctx, pgtable.CallTimeout)
	defer cancel()
	statement, err := s.table.QualifyTableName(ctx, `SELECT id, `+p.selectExpr+` FROM claimonce_records
		WHERE id > $1 AND id < $2 AND `+cmp.Or(p.where, "true")+` ORDER BY id LIMIT $3`)
	if err != nil {
		return page, err
	}
	var id, stored []byte
	addRow := func() error {
		page.Scanned++
		if stored == nil {
			return nil
		}
		if rec, err := decodeRecord(stored); err == nil {
			page.Records = append(page.Records, rec)
		} else if p.onCorrupt != nil {
			storeID := storeIDOf(id, stored)
			if storeID == "" {
				err = fmt.Errorf("row %x: %w", id, err)
			}
			p.onCorrupt(storeID, err)
		}
		return nil
	}
	err = s.table.Read(ctx, statement, append([]any{from, to, limit}, p.args...), func(rows pgx.Rows) error {
		_, err := pgx.ForEachRow(rows, []any{&id, &stored}, addRow)
		return err
	})
	if err != nil {
		return store.Page{}, pgtable.WithAdvice(ctx, err)
	}
	if page.Scanned == limit {
		page.NextCursor = hex.EncodeToString(id)
	}
	return page, nil
}

// scanSegmentStart returns the lower bound of a segment's id range. The bound never equals an actual id.
func scanSegmentStart(segment, n int) []byte {
	n = max(n, 1)
	if segment == n {
		return bytes.Repeat([]byte{0xff}, sha256.Size+1)
	}
	return binary.BigEndian.AppendUint64(nil, math.MaxUint64/uint64(n)*uint64(segment)) //nolint:gosec // not negative
}
