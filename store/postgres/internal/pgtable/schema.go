package pgtable

import (
	"context"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/store"
)

// A Schema describes the table that this release requires and the migrations that produce it.
//
// No schema version is stored. Instead, the system catalog shows which migrations have been applied, regardless of
// which tool applied them. For this to work, and for older releases to keep working, every migration after the first
// must follow these rules:
//
//   - It is purely additive, and adds either columns or a single index.
//   - A new column allows NULL or has a constant default, so older releases can still insert rows and the server need
//     not rewrite the table. The file begins with SET LOCAL lock_timeout for users who apply it with their own tool.
//   - A new index is a single CREATE INDEX CONCURRENTLY, which does not block workers and cannot run in a transaction.
//   - The file never changes once it is released. tests/compat pins each file.
type Schema struct {
	Table      string // unqualified table name
	Files      fs.FS
	Migrations []Migration
}

// A Migration describes a SQL file and the columns and indexes that it adds.
type Migration struct {
	File    string
	Columns []Column
	Indexes []Index
}

// A Column is a column as the catalog describes it.
type Column struct {
	Name string
	Type string // SQL type, followed by NOT NULL or GENERATED where applicable
}

// An Index is an index as the catalog describes it.
type Index struct {
	Name   string
	Unique bool
	Using  string // the part of the index definition after USING, as printed by pg_get_indexdef
}

// sameDefinition reports whether two indexes are equivalent. It ignores their names because some tools rename indexes.
func (i Index) sameDefinition(other Index) bool {
	return i.Unique == other.Unique && sameSQL(i.Using, other.Using)
}

// sameSQL compares two SQL fragments from the catalog. It ignores quoting, which depends on the server's settings.
func sameSQL(a, b string) bool {
	return strings.ReplaceAll(a, `"`, "") == strings.ReplaceAll(b, `"`, "")
}

// A CatalogTable describes a table as it exists in the database. It is empty if the table does not exist.
type CatalogTable struct {
	Columns []CatalogColumn
	Indexes []CatalogIndex
}

// A CatalogColumn is a column that exists in the database.
type CatalogColumn struct {
	Column
	Required bool // whether an INSERT must supply a value for the column
}

// A CatalogIndex is an index that exists in the database.
type CatalogIndex struct {
	Index
	FullName string // quoted and schema-qualified
	Valid    bool   // false while the index is being built or if its build failed
}

// selectCatalog uses only catalog tables that every role can read. It omits index storage parameters so that users can
// tune them. A deferrable key does not count as unique, because ON CONFLICT cannot use it.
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

// ReadCatalog reads a table's columns and indexes from the system catalog.
func ReadCatalog(ctx context.Context, db Querier, table string) (catalog CatalogTable, err error) {
	err = ScanRow(ctx, db, selectCatalog, []any{table}, &catalog)
	return catalog, err
}

func (c CatalogTable) column(name string) (CatalogColumn, bool) {
	i := slices.IndexFunc(c.Columns, func(col CatalogColumn) bool { return col.Name == name })
	if i < 0 {
		return CatalogColumn{}, false
	}
	return c.Columns[i], true
}

// hasValidIndex reports whether the table has a usable index with want's definition, under any name.
func (c CatalogTable) hasValidIndex(want Index) bool {
	return slices.ContainsFunc(c.Indexes, func(index CatalogIndex) bool {
		return index.Valid && index.sameDefinition(want)
	})
}

func (c CatalogTable) indexWithSameName(want Index) (CatalogIndex, bool) {
	i := slices.IndexFunc(c.Indexes, func(index CatalogIndex) bool { return index.Name == want.Name })
	if i < 0 {
		return CatalogIndex{}, false
	}
	return c.Indexes[i], true
}

// needsMigration reports whether m adds columns and has not been applied yet. Such a migration runs in a transaction,
// so finding any one of its columns proves that it was applied.
func (c CatalogTable) needsMigration(m Migration) bool {
	return len(m.Columns) > 0 && !slices.ContainsFunc(m.Columns, func(want Column) bool {
		_, exists := c.column(want.Name)
		return exists
	})
}

// Check compares the table with s. If they differ, the error wraps [store.ErrMisconfigured] and explains how to fix the
// table. Extra columns and indexes are allowed, because a newer release or the user may have added them, unless a
// column requires a value on insert.
func (t *Table) Check(ctx context.Context, s Schema) error {
	name, err := t.FullName(ctx)
	if err != nil {
		return err
	}
	catalog, err := ReadCatalog(ctx, t.Reader(), name)
	if err != nil {
		return err
	}
	return s.compareWithCatalog(catalog)
}

const createTableHint = `run "claimonce table create --postgres URL"`

func (s Schema) compareWithCatalog(catalog CatalogTable) error {
	var problems []string
	for i, m := range s.Migrations {
		if catalog.needsMigration(m) {
			problems = append(problems, fmt.Sprintf("migration %s has not run: apply it, or %s",
				m.File, createTableHint))
			continue
		}
		problems = append(problems, columnProblems(m, catalog)...)
		for _, want := range m.Indexes {
			if !catalog.hasValidIndex(want) {
				problems = append(problems, s.indexProblem(i, want, catalog))
			}
		}
	}
	for _, c := range catalog.Columns {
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

// columnProblems reports the columns that were dropped or altered after m added them. It never advises recreating the
// table, because losing the records would let finished operations run again.
func columnProblems(m Migration, catalog CatalogTable) (problems []string) {
	for _, want := range m.Columns {
		switch got, exists := catalog.column(want.Name); {
		case !exists:
			problems = append(problems, fmt.Sprintf(
				"the column %s is missing: use ALTER TABLE to add it as defined in %s, keeping the existing rows",
				want.Name, m.File))
		case !sameSQL(got.Type, want.Type):
			problems = append(problems, fmt.Sprintf(
				"the column %s is %s, not %s: use ALTER TABLE to make it match %s, keeping the existing rows",
				want.Name, got.Type, want.Type, m.File))
		}
	}
	return problems
}

func (s Schema) indexProblem(migration int, want Index, catalog CatalogTable) string {
	switch got, exists := catalog.indexWithSameName(want); {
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
