package cli

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/sts"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/exit"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/aws/awsclient"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/ops/admin"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/audit/dynamoaudit"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// A Database holds the records and the audit trail. Its clients are nil until [Database.Connect].
//
// Invariant: Client is read-only until [Database.EnableAuditedWrites], which a command calls only after confirmation:
// --apply, --yes or --decide.
type Database struct {
	connection

	Client            triage.Client
	Table, AuditTable string

	term         *Terminal
	env          Env
	auditFile    string
	postgresFlag string // value of --postgres; use postgresURL, which also checks the environment
	cleanups     []func()
}

// AddFlags adds the flags that select the database.
func (d *Database) AddFlags(f *pflag.FlagSet) {
	f.StringVar(&d.Table, "table", cmp.Or(d.env.Getenv("CLAIMONCE_TABLE"), "claimonce"),
		"`name` of the DynamoDB records table; can also be set with $CLAIMONCE_TABLE")
	f.StringVar(&d.AuditTable, "audit-table", d.env.Getenv("CLAIMONCE_AUDIT_TABLE"),
		"`name` of the DynamoDB audit table (default $CLAIMONCE_AUDIT_TABLE)")
	f.StringVar(&d.postgresFlag, "postgres", "",
		"`URL` of a PostgreSQL database to use instead of DynamoDB (default $CLAIMONCE_POSTGRES)")
}

// Close closes the connections and the audit file.
func (d *Database) Close() {
	for _, cleanup := range d.cleanups {
		cleanup()
	}
}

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

// A connection holds the clients of an open database.
type connection struct {
	Store    recordStore
	Audit    auditTableClient // nil if there is no audit table
	DynamoDB *dynamodb.Client // nil unless the database is DynamoDB
	Postgres *pgxpool.Pool    // nil unless the database is PostgreSQL
	// callerIdentity returns the caller's authenticated identity: an AWS ARN or a PostgreSQL role. It is nil on an
	// emulator, where the audit trail may go to a local file instead of a table.
	callerIdentity func(ctx context.Context) (string, error)
	// Locate returns the table's full address, such as its ARN. The result never contains a password.
	Locate func(ctx context.Context) string
}

// WithConnection returns a RunE function that calls [Database.Connect] and then run.
func (d *Database) WithConnection(
	run func(ctx context.Context, args []string) error,
) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		if err := d.Connect(cmd.Context()); err != nil {
			return err
		}
		return run(cmd.Context(), args)
	}
}

// minWindow is the CLI's dedupe window, that is, how long a finished record is kept. A record that an operator changes
// is kept for minWindow or for the worker's window (stored in the record), whichever is longer. minWindow is well below
// the default of 29 days so that the worker's window is usually the one that applies.
const minWindow = 7 * 24 * time.Hour

// Connect opens a read-only client. See [Database.EnableAuditedWrites].
func (d *Database) Connect(ctx context.Context) error {
	return d.ConnectWithWindow(ctx, minWindow)
}

// ConnectWithWindow is like [Database.Connect], but takes the workers' dedupe window, which a command needs if it may
// create records.
func (d *Database) ConnectWithWindow(ctx context.Context, window time.Duration) (err error) {
	// The value probably comes from an unset shell variable, and falling back could select the wrong store.
	if d.postgresFlag == "" && slices.Contains(d.term.StoreArgs, "--postgres") {
		return exit.Usagef("--postgres is empty: give it a URL, or omit it")
	}
	open := d.openDynamoDB
	if d.postgresURL() != "" {
		open = d.openPostgres
	}
	d.connection, err = open(ctx)
	if err != nil {
		return err
	}
	d.Client.Progress = d.term.progressIfSlow(ctx)
	d.Client.Dedupe, err = dedupe.NewClient(d.Store, dedupe.Config{
		Window: window, Logger: slog.New(slog.DiscardHandler),
	})
	return err
}

// AdminClient returns the client that the console and compare commands use. It is read-only unless EnableAuditedWrites
// has already been called.
func (d *Database) AdminClient() *admin.Client {
	return &admin.Client{Dedupe: d.Client.Dedupe, AuditSink: d.Client.AuditSink, AuditReader: d.Audit}
}

// Now returns the time on the clock of the dedupe client.
func (d *Database) Now() time.Time { return engine.FromClient(d.Client.Dedupe).Now() }

// openDynamoDB creates the clients for the records table and the audit table without calling DynamoDB.
func (d *Database) openDynamoDB(ctx context.Context) (connection, error) {
	cfg, err := d.env.LoadAWSConfig(ctx, "DYNAMODB")
	if err != nil {
		return connection{}, err
	}
	db := connection{DynamoDB: dynamodb.NewFromConfig(cfg), Locate: d.dynamoTableARNOrName}
	if !awsclient.IsEmulator(aws.ToString(db.DynamoDB.Options().BaseEndpoint)) {
		db.callerIdentity = func(ctx context.Context) (string, error) { return callerARN(ctx, cfg) }
	}
	db.Store, err = dynamo.New(db.DynamoDB, d.Table, dynamo.Config{})
	if err == nil && d.AuditTable != "" {
		// The workers' retention is unknown here, and a decision must not expire before their entries do.
		db.Audit, err = dynamoaudit.New(db.DynamoDB, d.AuditTable,
			dynamoaudit.Config{Retention: dynamoaudit.KeepForever})
	}
	return db, err
}

// dynamoTableARNOrName returns the table's ARN. If DescribeTable fails, for example for lack of permission, it returns
// the table's name and region, which do not identify the account.
func (d *Database) dynamoTableARNOrName(ctx context.Context) string {
	const timeout = 10 * time.Second
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	out, err := d.DynamoDB.DescribeTable(ctx, &dynamodb.DescribeTableInput{TableName: &d.Table})
	if err != nil || out.Table == nil {
		return fmt.Sprintf("%s in %s (DescribeTable failed)", d.Table, d.DynamoDB.Options().Region)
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

// FlagName returns the name of the flag that selects the store in use.
func (d *Database) FlagName() string {
	if d.postgresURL() != "" {
		return "--postgres"
	}
	return "--table"
}
