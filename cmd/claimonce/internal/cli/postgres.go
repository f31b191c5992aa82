package cli

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/exit"
	"github.com/claimonce/claimonce/internal/pgurl"
	"github.com/claimonce/claimonce/store/postgres"
	"github.com/claimonce/claimonce/store/postgres/pgaudit"
)

// postgresTimeout matches the timeout that the PostgreSQL store uses for its own queries.
const postgresTimeout = 10 * time.Second

// postgresURL returns the value of --postgres, falling back to $CLAIMONCE_POSTGRES. The variable is not used as the
// flag's default, because --help would then print the password in the URL.
func (d *Database) postgresURL() string {
	return cmp.Or(d.postgresFlag, d.env.Getenv("CLAIMONCE_POSTGRES"))
}

// namesDynamoDBTable reports whether a flag or a variable names a DynamoDB table, even if it is the default one.
func (d *Database) namesDynamoDBTable() bool {
	return slices.Contains(d.term.StoreArgs, "--table") || d.env.Getenv("CLAIMONCE_TABLE") != "" || d.AuditTable != ""
}

// openPostgres creates the connection pool and the table clients. It succeeds even if PostgreSQL is unreachable.
func (d *Database) openPostgres(ctx context.Context) (connection, error) {
	cfg, err := pgxpool.ParseConfig(d.postgresURL())
	switch {
	case regexp.MustCompile(`://[^/@]*:.*@|password\s*=`).MatchString(d.postgresFlag):
		return connection{}, exit.Usagef("other users can see a password in --postgres: " +
			"use PGPASSWORD or CLAIMONCE_POSTGRES")
	case err != nil, pgurl.HasStrayAt(d.postgresURL()): // Don't print err, because it may contain the password.
		return connection{}, exit.Usagef(
			"the PostgreSQL URL is invalid or refers to a file that cannot be read: %s", pgurl.Hint,
		)
	case pgurl.HasMisplacedPassword(cfg.ConnConfig.RuntimeParams,
		cfg.ConnConfig.Host, cfg.ConnConfig.User, cfg.ConnConfig.Database):
		return connection{}, exit.Usagef("PostgreSQL: %s", pgurl.MisplacedPasswordReason)
	case d.namesDynamoDBTable():
		return connection{}, exit.Usagef("both PostgreSQL and a DynamoDB table are set, " +
			"by flags or CLAIMONCE_ variables: " +
			"remove one. To choose a PostgreSQL schema, add search_path to the URL")
	}
	cfg.ConnConfig.ConnectTimeout = cmp.Or(cfg.ConnConfig.ConnectTimeout, postgresTimeout)
	if d.env.PostgresDial != nil {
		cfg.ConnConfig.DialFunc = d.env.PostgresDial
	}
	pool, err := openPool(ctx, cfg)
	if err != nil {
		return connection{}, err
	}
	d.cleanups = append(d.cleanups, pool.Close)
	d.Table = "claimonce_records"
	d.AuditTable = "claimonce_audit"
	return connection{
		Store: postgres.New(pool), Audit: pgaudit.New(pool), Postgres: pool,
		callerIdentity: func(ctx context.Context) (role string, err error) {
			ctx, cancel := context.WithTimeout(ctx, postgresTimeout)
			defer cancel()
			err = pool.QueryRow(ctx, `SELECT session_user`).Scan(&role)
			return role, err
		},
		Locate: func(context.Context) string {
			c := cfg.ConnConfig // Include the user and options, because they can also determine the schema.
			return strings.TrimSpace(fmt.Sprintf("%s@%s:%d/%s %s %s", c.User, c.Host, c.Port, c.Database,
				c.RuntimeParams["search_path"], c.RuntimeParams["options"]))
		},
	}, nil
}

// defaultPoolSize is fixed, because the server cannot tell how many connections a pooler in front of it allows. pgx's
// own default depends on the number of CPUs, so it can be too small for a bulk command or too large for the pooler.
const defaultPoolSize = 8

// openPool returns a pool of defaultPoolSize, unless the URL sets the size. It opens connections only when needed.
func openPool(ctx context.Context, cfg *pgxpool.Config) (*pgxpool.Pool, error) {
	if !setsPoolSize(cfg.ConnString()) {
		cfg.MaxConns = defaultPoolSize
	}
	return pgxpool.NewWithConfig(ctx, cfg)
}

// setsPoolSize parses the URL again, because pgxpool removes its own settings from the parameters.
func setsPoolSize(url string) bool {
	cfg, err := pgconn.ParseConfig(url)
	return err == nil && cfg.RuntimeParams["pool_max_conns"] != ""
}
