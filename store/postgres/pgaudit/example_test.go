package pgaudit_test

import (
	"context"
	"fmt"
	"io/fs"
	"log"
	"os"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/store/postgres/pgaudit"
)

// This example needs a PostgreSQL server, so it is compiled but not run.
func ExampleNew() {
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	if _, err := pgaudit.Migrate(ctx, pool); err != nil { // or "claimonce table create"
		log.Fatal(err)
	}
	table := pgaudit.New(pool)
	if err := table.Check(ctx); err != nil {
		log.Fatal(err)
	}
	go table.RunSweeper(ctx, 400*24*time.Hour, nil) // Without a sweeper, entries are kept forever.

	log.Println(table.Decisions(ctx, time.Now().AddDate(0, 0, -7))) // operator decisions from the last seven days
}

// Apply these files with your own migration tool.
func ExampleMigrations() {
	names, err := fs.Glob(pgaudit.Migrations(), "*.sql")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(names[0])
	// Output: 001_create_claimonce_audit.sql
}
