package setupcmd

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/internal/aws/ddbinspect"
	"github.com/claimonce/claimonce/ops/audit/dynamoaudit"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/store/postgres"
	"github.com/claimonce/claimonce/store/postgres/pgaudit"
)

// createTables creates or updates the tables. If apply is false and an existing DynamoDB table would be modified, it
// only returns a preview of the changes.
func (a *app) createTables(ctx context.Context, apply bool) ([]tableSetupReport, error) {
	if a.DB.Postgres != nil {
		return a.createPostgresTables(ctx, a.DB.Postgres)
	}
	return a.createDynamoTables(ctx, apply)
}

func (a *app) createDynamoTables(ctx context.Context, apply bool) ([]tableSetupReport, error) {
	const timeout = 30 * time.Minute // Adding an index to a large table is slow.
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	plan, err := dynamo.PlanSetup(ctx, a.DB.DynamoDB, a.DB.Table)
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
		{Table: a.DB.Table, Created: r.Created, Added: r.Added, Problems: r.Problems, Warnings: r.Warnings},
	}
	if err != nil || a.DB.AuditTable == "" {
		return reports, err
	}
	ar, err := dynamoaudit.Setup(ctx, a.DB.DynamoDB, a.DB.AuditTable)
	return append(reports, tableSetupReport{
		Table: a.DB.AuditTable, Created: ar.Created, Added: ar.Added, Problems: ar.Problems, Warnings: ar.Warnings,
	}), err
}

// previewDynamoTables returns a report for each existing table that createDynamoTables would change.
func (a *app) previewDynamoTables(ctx context.Context, plan *dynamo.SetupPlan) (reports []tableSetupReport, _ error) {
	if len(plan.Changes) > 0 {
		reports = append(reports, tableSetupReport{Table: a.DB.Table, WouldAdd: plan.Changes, Warnings: plan.Notes})
	}
	if a.DB.AuditTable == "" {
		return reports, nil
	}
	// Enabling TTL needs a preview too, because it may have been left off deliberately to keep audit entries forever.
	out, err := a.DB.DynamoDB.DescribeTimeToLive(ctx, &dynamodb.DescribeTimeToLiveInput{TableName: &a.DB.AuditTable})
	_, absent := errors.AsType[*types.ResourceNotFoundException](err)
	switch {
	case absent || ddbinspect.IsUnsupported(err):
	case err != nil:
		return nil, fmt.Errorf("reading the TTL of the table %s: %w", a.DB.AuditTable, err)
	case ddbinspect.IsTTLOff(out.TimeToLiveDescription):
		reports = append(reports, tableSetupReport{Table: a.DB.AuditTable, WouldAdd: []string{"TTL on expires_at"}})
	}
	return reports, nil
}

func (a *app) createPostgresTables(ctx context.Context, pool *pgxpool.Pool) (reports []tableSetupReport, err error) {
	for _, table := range []struct {
		name    string
		migrate func(context.Context, *pgxpool.Pool) ([]string, error)
		check   func(context.Context) error
	}{
		{a.DB.Table, postgres.Migrate, a.DB.Store.Check},
		{a.DB.AuditTable, pgaudit.Migrate, a.DB.Audit.Check},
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
