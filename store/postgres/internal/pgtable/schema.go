package pgtable

import (
	"context"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/store"
)

// A Schema is a table as this release needs it, and the migrations that lead there.
//
// No version is stored. The server's catalog tells which migrations have run, whichever tool has run them.
// That works, and older releases keep working, because every migration after the first follows these rules:
//
//   - It only adds. It adds either columns or one index.
//   - A new column allows NULL or has a constant default. Older releases can then insert rows, and the server need not
//     rewrite the table. The file begins with SET LOCAL lock_timeout, for those who run it with their own tool.
//   - A new index is one CREATE INDEX CONCURRENTLY, which blocks no worker and cannot run in a transaction.
//   - It never changes after its release. tests/compat pins each file.
type Schema struct {
	Table      string // without a schema
	Files      fs.FS
	Migrations []Migration
}

// A Migration is a file of SQL, and what the file adds.
type Migration struct {
	File    string
	Columns []Column
	Indexes []Index
}

// A Column is a column as the catalog describes it.
type Column struct {
	Name string
	Type string // followed by NOT NULL or GENERATED, if it is so
}

// An Index is an index as the catalog describes it.
type Index struct {
	Name   string
	Unique bool
	Using  string // the rest of its CREATE INDEX after USING, as pg_get_indexdef spells it
}

// sameDefinition ignores the names, because tools rename indexes.
func (i Index) sameDefinition(other Index) bool {
	return i.Unique == other.Unique && sameSQL(i.Using, other.Using)
}

// sameSQL compares two texts of the catalog. It ignores quotes, which depend on the server's settings.
func sameSQL(a, b string) bool {
	return strings.ReplaceAll(a, `"`, "") == strings.ReplaceAll(b, `"`, "")
}

// A CatalogTable is a table as the server has it. It is empty if there is no such table.
type CatalogTable struct {
	Columns []CatalogColumn
	Indexes []CatalogIndex
}

// A CatalogColumn is a column that the server has.
type CatalogColumn struct {
	Column
	Required bool // an INSERT must give it a value
}

// A CatalogIndex is an index that the server has.
type CatalogIndex struct {
	Index
	FullName string // quoted, and with its schema
	Valid    bool   // false while it is built, and after its build has failed
}

// Every role may read these parts of the catalog. An index's storage parameters are left out, so users can tune them.
// A deferrable key does not count as unique, because ON CONFLICT cannot use it.
const selectCatalog = `SELECT json_build_object(
	'Columns', (SELECT json_agg(json_build_object(
			'Name', attname,
			'Type', concat_ws(' ', format_type(atttypid, atttypmod),
				CASE WHEN attnotnull THEN 'NOT NULL' END, CASE WHEN attgenerated <> '' THEN 'GENERATED' END),
			'Required', attnotnull AND NOT atthasdef AND attidentity = '') ORDER BY attnum)
		FROM pg_attribute WHERE attrelid = to_regclass($1) AND attnum > 0 AND NOT attisdropped),
	'Indexes', (SELECT json_agg(json_build_object(
			'Name', relname,
			'FullName', format('%s.%I', relnamespace::regnamespace, relname),
			'Unique', indisunique AND indimmediate,
			'Using', regexp_replace(substring(pg_get_indexdef(indexrelid) FROM ' USING (.*)'), ' WITH \([^)]*\)', ''),
			'Valid', indisvalid) ORDER BY indexrelid)
		FROM pg_index JOIN pg_class ON oid = indexrelid WHERE indrelid = to_regclass($1)))`

// ReadCatalog describes a table.
func ReadCatalog(ctx context.Context, db Querier, table string) (found CatalogTable, err error) {
	err = ScanRow(ctx, db, selectCatalog, []any{table}, &found)
	return found, err
}

func (c CatalogTable) column(name string) (CatalogColumn, bool) {
	at := slices.IndexFunc(c.Columns, func(found CatalogColumn) bool { return found.Name == name })
	if at < 0 {
		return CatalogColumn{}, false
	}
	return c.Columns[at], true
}

// hasValidIndex reports whether queries can use the index, under any name.
func (c CatalogTable) hasValidIndex(want Index) bool {
	return slices.ContainsFunc(c.Indexes, func(found CatalogIndex) bool {
		return found.Valid && found.sameDefinition(want)
	})
}

// indexWithSameName returns the index that has the name of a wanted one.
func (c CatalogTable) indexWithSameName(want Index) (CatalogIndex, bool) {
	at := slices.IndexFunc(c.Indexes, func(found CatalogIndex) bool { return found.Name == want.Name })
	if at < 0 {
		return CatalogIndex{}, false
	}
	return c.Indexes[at], true
}

// needsMigration reports whether a migration that adds columns has not run.
// It runs in a transaction, so it adds all or none.
func (c CatalogTable) needsMigration(m Migration) bool {
	return len(m.Columns) > 0 && !slices.ContainsFunc(m.Columns, func(want Column) bool {
		_, exists := c.column(want.Name)
		return exists
	})
}

// Check compares the table with a schema. A difference wraps [store.ErrMisconfigured], and says what to do.
// Further columns and indexes are no difference: a newer release or the user has added them.
func (t *Table) Check(ctx context.Context, s Schema) error {
	name, err := t.FullName(ctx)
	if err != nil {
		return err
	}
	found, err := ReadCatalog(ctx, t.Reader(), name)
	if err != nil {
		return err
	}
	return s.compareWithCatalog(found)
}

const createTableHint = `run "claimonce table create --postgres URL"`

func (s Schema) compareWithCatalog(found CatalogTable) error {
	var problems []string
	for i, m := range s.Migrations {
		if found.needsMigration(m) {
			problems = append(problems, fmt.Sprintf("migration %s has not run: apply it, or %s",
				m.File, createTableHint))
			continue
		}
		problems = append(problems, columnProblems(m, found)...)
		for _, want := range m.Indexes {
			if !found.hasValidIndex(want) {
				problems = append(problems, s.indexProblem(i, want, found))
			}
		}
	}
	for _, c := range found.Columns {
		if c.Required && !s.hasColumn(c.Name) {
			problems = append(problems, fmt.Sprintf(
				"the added column %s rejects every insert: give it a default, or allow NULL", c.Name))
		}
	}
	if len(problems) == 0 {
		return nil
	}
	return fmt.Errorf("%w: table %s: %s", store.ErrMisconfigured, s.Table, strings.Join(problems, "; "))
}

// columnProblems finds what somebody has changed after a migration. The advice never says to make the table anew:
// without its records, finished operations would run again.
func columnProblems(m Migration, found CatalogTable) (problems []string) {
	for _, want := range m.Columns {
		switch got, exists := found.column(want.Name); {
		case !exists:
			problems = append(problems, fmt.Sprintf(
				"the column %s is missing: use ALTER TABLE to add it as in %s, and keep the rows", want.Name, m.File))
		case !sameSQL(got.Type, want.Type):
			problems = append(problems, fmt.Sprintf(
				"the column %s is %s, not %s: use ALTER TABLE to make it as in %s, and keep the rows",
				want.Name, got.Type, want.Type, m.File))
		}
	}
	return problems
}

func (s Schema) indexProblem(migration int, want Index, found CatalogTable) string {
	switch got, exists := found.indexWithSameName(want); {
	case exists && got.Valid:
		return fmt.Sprintf("the index %s differs from %s: drop or rename it, and %s",
			want.Name, s.Migrations[migration].File, createTableHint)
	case exists:
		return fmt.Sprintf("the index %s is invalid: wait if it is being built, or else %s", want.Name, createTableHint)
	case migration > 0:
		return fmt.Sprintf("migration %s has not run: apply it, or %s", s.Migrations[migration].File, createTableHint)
	}
	return fmt.Sprintf("the index %s is missing: %s, or %s", want.Name, createTableHint, s.createIndexSQL(want))
}

func (s Schema) createIndexSQL(i Index) string {
	kind := "INDEX"
	if i.Unique {
		kind = "UNIQUE INDEX"
	}
	return fmt.Sprintf("CREATE %s CONCURRENTLY %s ON %s USING %s", kind, i.Name, s.Table, i.Using)
}

func (s Schema) hasColumn(name string) bool {
	return slices.ContainsFunc(s.Migrations, func(m Migration) bool {
		return slices.ContainsFunc(m.Columns, func(c Column) bool { return c.Name == name })
	})
}
