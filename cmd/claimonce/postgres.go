package main

import (
	"cmp"
	"context"
	"errors"
	"regexp"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/postgres"
	"github.com/claimonce/claimonce/store/postgres/audittrail"
)

// postgresTimeout is the timeout that the store gives its own calls.
const postgresTimeout = 10 * time.Second

// postgresURL is not the flag's default, because --help would then print its password.
func (a *app) postgresURL() string { return cmp.Or(a.postgres, a.env("CLAIMONCE_POSTGRES")) }

// openPostgres makes no call to PostgreSQL.
func (a *app) openPostgres(ctx context.Context) (backend, error) {
	cfg, err := pgxpool.ParseConfig(a.postgresURL())
	switch {
	case regexp.MustCompile(`://[^/@]*:.*@|password\s*=`).MatchString(a.postgres):
		return backend{}, usage("other users can see a password in --postgres: use PGPASSWORD or CLAIMONCE_POSTGRES")
	case err != nil: // pgx cannot always hide the password of a malformed URL.
		return backend{}, usage("the PostgreSQL URL is invalid, or names a file that cannot be read: " +
			"write postgres://user@host:5432/database")
	case a.table != "claimonce" || a.auditTable != "":
		return backend{}, usage("both PostgreSQL and a DynamoDB table are set, by flags or CLAIMONCE_ variables: " +
			"remove one. To choose a PostgreSQL schema, add search_path to the URL")
	}
	cfg.ConnConfig.ConnectTimeout = cmp.Or(cfg.ConnConfig.ConnectTimeout, postgresTimeout)
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return backend{}, err
	}
	a.cleanups = append(a.cleanups, pool.Close)
	a.table, a.auditTable = "claimonce_records", "claimonce_audit"
	return backend{
		store: postgres.New(pool), audit: audittrail.New(pool),
		identify: func(ctx context.Context) (role string, err error) {
			ctx, cancel := context.WithTimeout(ctx, postgresTimeout)
			defer cancel()
			err = pool.QueryRow(ctx, `SELECT session_user`).Scan(&role)
			return role, err
		},
		createTables: func(ctx context.Context) ([]tableReport, error) { return a.createPostgresTables(ctx, pool) },
	}, nil
}

func (a *app) createPostgresTables(ctx context.Context, pool *pgxpool.Pool) (reports []tableReport, err error) {
	for _, table := range []struct {
		name    string
		migrate func(context.Context, *pgxpool.Pool) ([]string, error)
		check   func(context.Context) error
	}{
		{a.table, postgres.Migrate, a.store.Check},
		{a.auditTable, audittrail.Migrate, a.audit.Check},
	} {
		added, err := table.migrate(ctx, pool)
		if err == nil {
			err = table.check(ctx)
		}
		const firstMigration = "001_"
		created := len(added) > 0 && strings.HasPrefix(added[0], firstMigration)
		report := tableReport{Table: table.name, Created: created, Added: added}
		switch {
		case errors.Is(err, store.ErrSetup):
			report.Problems = []string{err.Error()}
		case err != nil:
			return nil, err
		}
		reports = append(reports, report)
	}
	return reports, nil
}
