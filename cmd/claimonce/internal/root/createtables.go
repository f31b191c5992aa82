package root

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
