package root

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	"github.com/aws/aws-sdk-go-v2/service/sts"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/aws/awsclient"
	"github.com/claimonce/claimonce/internal/aws/ddbinspect"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/pgurl"
	"github.com/claimonce/claimonce/ops/admin"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/audit/dynamoaudit"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/store/postgres"
	"github.com/claimonce/claimonce/store/postgres/pgaudit"
)

// A recordStore is the interface through which commands access the records table.
type recordStore interface {
	store.Store
	List(ctx context.Context, q store.Query) (store.Page, error)
	Size(ctx context.Context) (store.TableSize, error)
	Check(ctx context.Context) error
	recordPruner
}

// A recordPruner deletes data that is no longer needed. Purge deletes a page of expired records, and Remove deletes a
// single one. Strip removes details, such as the result, from a finished record that cannot be deleted because it
// tracks which downstream keys were voided at the provider.
type recordPruner interface {
	Purge(ctx context.Context, req store.PurgeRequest) (store.PurgeResult, error)
	Remove(ctx context.Context, rec store.Record, expiredBy time.Time) (removed bool, err error)
	Strip(ctx context.Context, rec store.Record) (stripped bool, err error)
}

// An auditTableClient is the interface through which commands access the audit table.
type auditTableClient interface {
	audit.Sink
	audit.Reader
	EachDecision(ctx context.Context, since time.Time, visit func(audit.Entry) error) error
	Check(ctx context.Context) error
}

// An openedDatabase is the database that holds the records and the audit trail.
type openedDatabase struct {
	store    recordStore
	audit    auditTableClient // nil if there is no audit table
	dynamoDB *dynamodb.Client // used by "claimonce doctor"; nil unless the database is DynamoDB
	// callerIdentity returns the caller's authenticated identity: an AWS ARN or a PostgreSQL role. It is nil on an
	// emulator, where the audit trail may go to a local file instead of a table.
	callerIdentity func(ctx context.Context) (string, error)
	// createTables creates or updates the tables. If apply is false and an existing DynamoDB table would be modified,
	// it only returns a preview of the changes.
	createTables func(ctx context.Context, apply bool) ([]tableSetupReport, error)
	// locate returns the table's full address, such as its ARN. The result never contains a password.
	locate func(ctx context.Context) string
}

// withConnection returns a RunE function that initializes a.openedDatabase and a.client and then calls run.
func (a *app) withConnection(run func(ctx context.Context, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		if err := a.connectReadOnly(cmd.Context()); err != nil {
			return err
		}
		return run(cmd.Context(), args)
	}
}

// minWindow is the CLI's dedupe window, that is, how long a finished record is kept. A record that an operator changes
// is kept for minWindow or for the worker's window (stored in the record), whichever is longer. minWindow is well below
// the default of 29 days so that the worker's window is usually the one that applies.
const minWindow = 7 * 24 * time.Hour

// connectReadOnly opens a read-only client. See enableAuditedWrites.
func (a *app) connectReadOnly(ctx context.Context) error {
	return a.connectWithWorkerSettings(ctx, minWindow)
}

// connectWithWorkerSettings is like [app.connectReadOnly], but takes the workers' dedupe window, which a command needs
// if it may create records.
func (a *app) connectWithWorkerSettings(ctx context.Context, window time.Duration) (err error) {
	// The value probably comes from an unset shell variable, and falling back could select the wrong store.
	if a.postgresFlag == "" && slices.Contains(a.storeArgs, "--postgres") {
		return usageErrorf("--postgres is empty: give it a URL, or omit it")
	}
	open := a.openDynamoDB
	if a.postgresURL() != "" {
		open = a.openPostgres
	}
	a.openedDatabase, err = open(ctx)
	if err != nil {
		return err
	}
	a.client.Progress = a.progressIfSlow(ctx)
	a.client.Dedupe, err = dedupe.NewClient(a.store, dedupe.Config{
		Window: window, Logger: slog.New(slog.DiscardHandler),
	})
	return err
}

// adminClient returns the client that the console and compare commands use. It is read-only unless enableAuditedWrites
// has already been called.
func (a *app) adminClient() *admin.Client {
	return &admin.Client{Dedupe: a.client.Dedupe, AuditSink: a.client.AuditSink, AuditReader: a.audit}
}

func (a *app) now() time.Time { return engine.FromClient(a.client.Dedupe).Now() }

// openDynamoDB creates the clients for the records table and the audit table without calling DynamoDB.
func (a *app) openDynamoDB(ctx context.Context) (openedDatabase, error) {
	cfg, err := a.loadAWSConfig(ctx, "DYNAMODB")
	if err != nil {
		return openedDatabase{}, err
	}
	db := openedDatabase{
		dynamoDB: dynamodb.NewFromConfig(cfg), createTables: a.createDynamoTables, locate: a.dynamoTableARNOrName,
	}
	if !awsclient.IsEmulator(aws.ToString(db.dynamoDB.Options().BaseEndpoint)) {
		db.callerIdentity = func(ctx context.Context) (string, error) { return callerARN(ctx, cfg) }
	}
	db.store, err = dynamo.New(db.dynamoDB, a.table, dynamo.Config{})
	if err == nil && a.auditTable != "" {
		// The workers' retention is unknown here, and a decision must not expire before their entries do.
		db.audit, err = dynamoaudit.New(db.dynamoDB, a.auditTable,
			dynamoaudit.Config{Retention: dynamoaudit.KeepForever})
	}
	return db, err
}

// dynamoTableARNOrName returns the table's ARN. If DescribeTable fails, for example for lack of permission, it returns
// the table's name and region, which do not identify the account.
func (a *app) dynamoTableARNOrName(ctx context.Context) string {
	const timeout = 10 * time.Second
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	out, err := a.dynamoDB.DescribeTable(ctx, &dynamodb.DescribeTableInput{TableName: &a.table})
	if err != nil || out.Table == nil {
		return fmt.Sprintf("%s in %s (DescribeTable failed)", a.table, a.dynamoDB.Options().Region)
	}
	return aws.ToString(out.Table.TableArn)
}

// callerARN returns the ARN of the current AWS identity. The STS call requires no permissions:
// https://docs.aws.amazon.com/STS/latest/APIReference/API_GetCallerIdentity.html
func callerARN(ctx context.Context, cfg aws.Config) (string, error) {
	const timeout = 10 * time.Second
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	out, err := sts.NewFromConfig(cfg).GetCallerIdentity(ctx, nil)
	if err != nil {
		return "", fmt.Errorf("cannot determine your identity; check access to STS: %w", err)
	}
	return aws.ToString(out.Arn), nil
}

func (a *app) createDynamoTables(ctx context.Context, apply bool) ([]tableSetupReport, error) {
	const timeout = 30 * time.Minute // Adding an index to a large table is slow.
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	plan, err := dynamo.PlanSetup(ctx, a.dynamoDB, a.table)
	if err != nil {
		return nil, err
	}
	if !apply {
		if previews, err := a.previewDynamoTables(ctx, plan); err != nil || len(previews) > 0 {
			return previews, err
		}
	}
	r, err := plan.Apply(ctx)
	reports := []tableSetupReport{
		{Table: a.table, Created: r.Created, Added: r.Added, Problems: r.Problems, Warnings: r.Warnings},
	}
	if err != nil || a.auditTable == "" {
		return reports, err
	}
	ar, err := dynamoaudit.Setup(ctx, a.dynamoDB, a.auditTable)
	return append(reports, tableSetupReport{
		Table: a.auditTable, Created: ar.Created, Added: ar.Added, Problems: ar.Problems, Warnings: ar.Warnings,
	}), err
}

// previewDynamoTables returns a report for each existing table that createDynamoTables would change.
func (a *app) previewDynamoTables(ctx context.Context, plan *dynamo.SetupPlan) (reports []tableSetupReport, _ error) {
	if len(plan.Changes) > 0 {
		reports = append(reports, tableSetupReport{Table: a.table, WouldAdd: plan.Changes, Warnings: plan.Notes})
	}
	if a.auditTable == "" {
		return reports, nil
	}
	// Enabling TTL needs a preview too, because it may have been left off deliberately to keep audit entries forever.
	out, err := a.dynamoDB.DescribeTimeToLive(ctx, &dynamodb.DescribeTimeToLiveInput{TableName: &a.auditTable})
	_, absent := errors.AsType[*types.ResourceNotFoundException](err)
	switch {
	case absent || ddbinspect.IsUnsupported(err):
	case err != nil:
		return nil, fmt.Errorf("reading the TTL of the table %s: %w", a.auditTable, err)
	case ddbinspect.IsTTLOff(out.TimeToLiveDescription):
		reports = append(reports, tableSetupReport{Table: a.auditTable, WouldAdd: []string{"TTL on expires_at"}})
	}
	return reports, nil
}

// postgresTimeout matches the timeout that the PostgreSQL store uses for its own queries.
const postgresTimeout = 10 * time.Second

// postgresURL returns the value of --postgres, falling back to $CLAIMONCE_POSTGRES. The variable is not used as the
// flag's default, because --help would then print the password in the URL.
func (a *app) postgresURL() string { return cmp.Or(a.postgresFlag, a.getenv("CLAIMONCE_POSTGRES")) }

// namesDynamoDBTable reports whether a flag or a variable names a DynamoDB table, even if it is the default one.
func (a *app) namesDynamoDBTable() bool {
	return slices.Contains(a.storeArgs, "--table") || a.getenv("CLAIMONCE_TABLE") != "" || a.auditTable != ""
}

// openPostgres creates the connection pool and the table clients. It succeeds even if PostgreSQL is unreachable.
func (a *app) openPostgres(ctx context.Context) (openedDatabase, error) {
	cfg, err := pgxpool.ParseConfig(a.postgresURL())
	switch {
	case regexp.MustCompile(`://[^/@]*:.*@|password\s*=`).MatchString(a.postgresFlag):
		return openedDatabase{}, usageErrorf("other users can see a password in --postgres: " +
			"use PGPASSWORD or CLAIMONCE_POSTGRES")
	case err != nil, pgurl.HasStrayAt(a.postgresURL()): // Don't print err, because it may contain the password.
		return openedDatabase{}, usageErrorf(
			"the PostgreSQL URL is invalid or refers to a file that cannot be read: %s", pgurl.Hint,
		)
	case pgurl.HasMisplacedPassword(cfg.ConnConfig.RuntimeParams,
		cfg.ConnConfig.Host, cfg.ConnConfig.User, cfg.ConnConfig.Database):
		return openedDatabase{}, usageErrorf("PostgreSQL: %s", pgurl.MisplacedPasswordReason)
	case a.namesDynamoDBTable():
		return openedDatabase{}, usageErrorf("both PostgreSQL and a DynamoDB table are set, " +
			"by flags or CLAIMONCE_ variables: " +
			"remove one. To choose a PostgreSQL schema, add search_path to the URL")
	}
	cfg.ConnConfig.ConnectTimeout = cmp.Or(cfg.ConnConfig.ConnectTimeout, postgresTimeout)
	if a.postgresDial != nil {
		cfg.ConnConfig.DialFunc = a.postgresDial
	}
	pool, err := openPool(ctx, cfg)
	if err != nil {
		return openedDatabase{}, err
	}
	a.cleanups = append(a.cleanups, pool.Close)
	a.table = "claimonce_records"
	a.auditTable = "claimonce_audit"
	return openedDatabase{
		store: postgres.New(pool), audit: pgaudit.New(pool),
		callerIdentity: func(ctx context.Context) (role string, err error) {
			ctx, cancel := context.WithTimeout(ctx, postgresTimeout)
			defer cancel()
			err = pool.QueryRow(ctx, `SELECT session_user`).Scan(&role)
			return role, err
		},
		createTables: func(ctx context.Context, _ bool) ([]tableSetupReport, error) {
			return a.createPostgresTables(ctx, pool)
		},
		locate: func(context.Context) string {
			c := cfg.ConnConfig // Include the user and options, because they can also determine the schema.
			return strings.TrimSpace(fmt.Sprintf("%s@%s:%d/%s %s %s", c.User, c.Host, c.Port, c.Database,
				c.RuntimeParams["search_path"], c.RuntimeParams["options"]))
		},
	}, nil
}

func (a *app) createPostgresTables(ctx context.Context, pool *pgxpool.Pool) (reports []tableSetupReport, err error) {
	for _, table := range []struct {
		name    string
		migrate func(context.Context, *pgxpool.Pool) ([]string, error)
		check   func(context.Context) error
	}{
		{a.table, postgres.Migrate, a.store.Check},
		{a.auditTable, pgaudit.Migrate, a.audit.Check},
	} {
		added, err := table.migrate(ctx, pool)
		if err == nil {
			err = table.check(ctx)
		}
		const firstMigration = "001_"
		created := len(added) > 0 && strings.HasPrefix(added[0], firstMigration)
		report := tableSetupReport{Table: table.name, Created: created, Added: added}
		switch {
		case errors.Is(err, store.ErrMisconfigured):
			report.Problems = []string{err.Error()}
		case err != nil:
			return nil, err
		}
		reports = append(reports, report)
	}
	return reports, nil
}
