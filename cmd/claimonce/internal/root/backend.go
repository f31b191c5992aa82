package root

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/sts"
	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/aws/awsclient"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/ops/admin"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/audit/dynamoaudit"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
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

// storeFlagName returns the name of the flag that selects the store in use.
func (a *app) storeFlagName() string {
	if a.postgresURL() != "" {
		return "--postgres"
	}
	return "--table"
}
