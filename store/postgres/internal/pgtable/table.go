package pgtable

import (
	"context"
	"strings"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgxpool"
)

// A Table is the table that its name meant on the pool at the first call. A transaction with another search_path
// still reaches it, and a transaction in another database fails. It is safe for concurrent use.
type Table struct {
	Pool  *pgxpool.Pool
	Name  string // without a schema
	Unfit error  // why there is no pool; every call returns it

	fullName atomic.Pointer[string]
	rounds   rounds
	primary  primarySearch
}

const selectFullName = `SELECT format('%I.%s.%I', current_database(), relnamespace::regnamespace, relname)
	FROM pg_class WHERE oid = $1::text::regclass`

// FullName returns the quoted name with its database and schema. It calls the database until it has succeeded once.
func (t *Table) FullName(ctx context.Context) (string, error) {
	if t.Unfit != nil {
		return "", t.Unfit
	}
	if t.fullName.Load() == nil {
		var name string
		if err := Query(ctx, t.Reader(), selectFullName, []any{t.Name}, &name); err != nil {
			return "", err
		}
		t.fullName.CompareAndSwap(nil, &name)
	}
	return *t.fullName.Load(), nil
}

// Qualify replaces the table's name in a statement with its full name.
func (t *Table) Qualify(ctx context.Context, statement string) (string, error) {
	name, err := t.FullName(ctx)
	return strings.ReplaceAll(statement, t.Name, name), err
}

// Query is [Query] for a statement that names the table. On the pool, a SELECT goes through [Table.Read].
func (t *Table) Query(ctx context.Context, db Querier, statement string, args []any, into ...any) error {
	if db == t.Pool && strings.HasPrefix(statement, "SELECT") {
		db = t.Reader()
	}
	statement, err := t.Qualify(ctx, statement)
	if err == nil {
		err = Query(ctx, db, statement, args, into...)
	}
	t.ResetIfReadOnly(err)
	return err
}
