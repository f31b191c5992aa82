package audittrail

import (
	"context"
	"embed"
	"io/fs"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/store/postgres/internal/pgtable"
)

const tableName = "claimonce_audit"

//go:embed migrations/*.sql
var migrationFiles embed.FS

// Migrations returns the numbered SQL files that create and upgrade the table, for your own migration tool.
// Apply each once, in the order of their names. A released file never changes.
func Migrations() fs.FS {
	files, _ := fs.Sub(migrationFiles, "migrations") // It fails only for a malformed name.
	return files
}

// Migrate creates the table, or adds the columns and indexes that it lacks.
// It works as [github.com/claimonce/claimonce/store/postgres.Migrate] does.
func Migrate(ctx context.Context, pool *pgxpool.Pool) (added []string, err error) {
	added, err = schema().Migrate(ctx, pool)
	return added, wrap("migrate", err)
}

// schema lists what each file adds. Read the rules of [pgtable.Schema] before you add a migration.
func schema() pgtable.Schema {
	return pgtable.Schema{Table: tableName, Files: Migrations(), Migrations: []pgtable.Migration{{
		File: "001_create_claimonce_audit.sql",
		Columns: []pgtable.Column{
			{Name: "time", Type: "timestamp with time zone NOT NULL"},
			{Name: "id", Type: "text NOT NULL"},
			{Name: "key_hash", Type: "text NOT NULL"},
			{Name: "event", Type: "text NOT NULL"},
			{Name: "operator", Type: "text"},
			{Name: "outcome", Type: "text"},
			{Name: "entry", Type: "json NOT NULL"},
		},
		Indexes: []pgtable.Index{
			{Name: "claimonce_audit_pkey", Unique: true, Using: `btree ("time", id)`},
			{Name: "claimonce_audit_history", Using: "btree (key_hash)"},
			{Name: "claimonce_audit_outcomes", Using: `btree ("time", id COLLATE "C") WHERE (outcome IS NOT NULL)`},
			{Name: "claimonce_audit_decisions", Using: `btree ("time") WHERE (operator IS NOT NULL)`},
			{Name: "claimonce_audit_dropped", Using: `btree ("time") WHERE (event = 'dropped'::text)`},
		},
	}}}
}
