package postgres

import (
	"context"
	"embed"
	"io/fs"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/store/postgres/internal/pgtable"
)

const tableName = "claimonce_records"

//go:embed migrations/*.sql
var migrationFiles embed.FS

// Migrations returns the numbered SQL files that create and upgrade the table, for your own migration tool.
// Apply each once, in the order of their names. A released file never changes.
func Migrations() fs.FS {
	files, _ := fs.Sub(migrationFiles, "migrations") // It fails only for a malformed name.
	return files
}

// Migrate creates the table, or adds the columns and indexes that it lacks. It returns the names of the files and
// indexes that it has added. If a difference remains that a person must mend, the error wraps
// [github.com/claimonce/claimonce/store.ErrSetup].
//
// Several processes may call it at once, beside running workers of this or an older release. To change the table, the
// pool's role must own it, and Migrate opens one connection beyond the pool's size. An index of a large table takes
// long to build, and only ctx limits that. If Migrate is interrupted, call it again.
func Migrate(ctx context.Context, pool *pgxpool.Pool) (added []string, err error) {
	added, err = schema().Migrate(ctx, pool)
	return added, wrap("migrate", err)
}

// schema lists what each file adds. Read the rules of [pgtable.Schema] before you add a migration.
func schema() pgtable.Schema {
	return pgtable.Schema{Table: tableName, Files: Migrations(), Migrations: []pgtable.Migration{{
		File: "001_create_claimonce_records.sql",
		Columns: []pgtable.Column{
			{Name: "id", Type: "bytea NOT NULL"},
			{Name: "tenant", Type: "text GENERATED"},
			{Name: "operation", Type: "text GENERATED"},
			{Name: "key", Type: "text GENERATED"},
			{Name: "state", Type: "text GENERATED"},
			{Name: "needs_attention", Type: "boolean NOT NULL"},
			{Name: "awaits_relay", Type: "boolean NOT NULL"},
			{Name: "claimed_at", Type: "timestamp with time zone"},
			{Name: "expires_at", Type: "timestamp with time zone"},
			{Name: "sweep_after", Type: "timestamp with time zone NOT NULL"},
			{Name: "record", Type: "jsonb NOT NULL"},
		},
		Indexes: []pgtable.Index{
			{Name: "claimonce_records_pkey", Unique: true, Using: "btree (id)"},
			{Name: "claimonce_records_sweep", Using: "btree (sweep_after)"},
			{Name: "claimonce_records_attention", Using: "btree (id) WHERE needs_attention"},
			{Name: "claimonce_records_relay", Using: "btree (id) WHERE awaits_relay"},
		},
	}}}
}
