package dynamoaudit

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/aws/ddbinspect"
)

// A Report describes what [Setup] found and did.
type Report struct {
	Created  bool     // whether Setup created the table
	Added    []string // settings that Setup added to an existing table
	Problems []string // differences that Setup did not change
	Warnings []string // features that the server lacks, such as TTL
}

// Setup creates the table with on-demand billing, waits until it is usable, and enables TTL. ctx bounds the wait, which
// takes a few seconds on AWS.
//
// Setup is safe to run again. On an existing table it only enables TTL, and reports other differences in Problems.
func Setup(ctx context.Context, client *dynamodb.Client, table string) (Report, error) {
	t, err := New(client, table, Config{})
	if err != nil {
		return Report{}, err
	}
	rep, err := t.setup(ctx)
	if err != nil {
		return rep, t.wrapError("set up", err)
	}
	return rep, nil
}

func (t *Table) setup(ctx context.Context) (Report, error) {
	var rep Report
	_, err := t.client.CreateTable(ctx, createTableInput(t.table))
	if _, exists := errors.AsType[*types.ResourceInUseException](err); err != nil && !exists {
		return rep, fmt.Errorf("creating the table: %w", err)
	}
	rep.Created = err == nil
	d, err := ddbinspect.WaitUntilActive(ctx, t.describe, ddbinspect.IsReady)
	if err != nil {
		return rep, err
	}
	rep.Problems = checkTable(d)
	if len(rep.Problems) > 0 {
		return rep, nil // The table may belong to another program.
	}
	return rep, t.ensureTTL(ctx, &rep)
}

func createTableInput(name string) *dynamodb.CreateTableInput {
	return &dynamodb.CreateTableInput{
		TableName: &name, BillingMode: types.BillingModePayPerRequest,
		AttributeDefinitions: []types.AttributeDefinition{
			{AttributeName: aws.String(attrOperation), AttributeType: types.ScalarAttributeTypeS},
			{AttributeName: aws.String(attrEntryAt), AttributeType: types.ScalarAttributeTypeS},
		},
		KeySchema: []types.KeySchemaElement{
			{AttributeName: aws.String(attrOperation), KeyType: types.KeyTypeHash},
			{AttributeName: aws.String(attrEntryAt), KeyType: types.KeyTypeRange},
		},
	}
}

// ensureTTL enables TTL. Some emulators can describe TTL but not update it.
func (t *Table) ensureTTL(ctx context.Context, rep *Report) error {
	d, err := t.describeTTL(ctx)
	if err == nil && isTTLDisabled(d) {
		_, err = t.client.UpdateTimeToLive(ctx, &dynamodb.UpdateTimeToLiveInput{
			TableName: &t.table,
			TimeToLiveSpecification: &types.TimeToLiveSpecification{
				AttributeName: aws.String(attrExpiresAt), Enabled: aws.Bool(true),
			},
		})
		if err == nil && !rep.Created {
			rep.Added = append(rep.Added, "TTL on "+attrExpiresAt)
		}
	} else if err == nil {
		rep.Problems = append(rep.Problems, checkTTL(d)...)
	}
	switch {
	case ddbinspect.IsUnsupported(err):
		rep.Warnings = append(rep.Warnings, "this server does not support TTL, so expired entries are never deleted")
		return nil
	case err != nil:
		return fmt.Errorf("enabling TTL: %w", err)
	}
	return nil
}

// Check verifies the table's keys and TTL, and lists all problems in one error that wraps [dedupe.ErrMisconfigured]. It
// ignores TTL if entries are kept forever or the server does not support TTL. It calls dynamodb:DescribeTable and
// dynamodb:DescribeTimeToLive once each and needs both permissions.
func (t *Table) Check(ctx context.Context) error {
	d, err := t.describe(ctx)
	if err != nil {
		return t.wrapError("check", classifyError(err))
	}
	problems := checkTable(d)
	// DescribeTimeToLive fails with a misleading error while a table is being created or deleted.
	if t.cfg.Retention != KeepForever && len(ddbinspect.StatusProblems(d)) == 0 {
		ttl, err := t.describeTTL(ctx)
		switch {
		case err == nil:
			problems = append(problems, checkTTL(ttl)...)
		case !ddbinspect.IsUnsupported(err):
			return t.wrapError("check", classifyError(err))
		}
	}
	return t.misconfiguredError(problems)
}

// misconfiguredError joins the problems into one error, or returns nil if there are none.
func (t *Table) misconfiguredError(problems []string) error {
	if len(problems) == 0 {
		return nil
	}
	return t.wrapError("check", fmt.Errorf("%w: the table cannot be used as configured:\n\t%s",
		dedupe.ErrMisconfigured, strings.Join(problems, "\n\t")))
}

func (t *Table) describe(ctx context.Context) (*types.TableDescription, error) {
	out, err := t.client.DescribeTable(ctx, &dynamodb.DescribeTableInput{TableName: &t.table})
	if err != nil {
		return nil, err
	}
	return out.Table, nil
}

func (t *Table) describeTTL(ctx context.Context) (*types.TimeToLiveDescription, error) {
	out, err := t.client.DescribeTimeToLive(ctx, &dynamodb.DescribeTimeToLiveInput{TableName: &t.table})
	if err != nil {
		return nil, err
	}
	return out.TimeToLiveDescription, nil
}

func checkTable(d *types.TableDescription) []string {
	want := createTableInput("")
	return ddbinspect.SchemaProblems(d, want.KeySchema, want.AttributeDefinitions)
}

func checkTTL(d *types.TimeToLiveDescription) []string {
	switch {
	case isTTLDisabled(d) || d.TimeToLiveStatus == types.TimeToLiveStatusDisabling:
		return []string{"its TTL is off, so expired entries are never deleted: " +
			"call Setup to enable it on the attribute " + attrExpiresAt}
	case aws.ToString(d.AttributeName) != attrExpiresAt:
		return []string{fmt.Sprintf("its TTL is on the attribute %s, not %s, so expired entries are never deleted",
			aws.ToString(d.AttributeName), attrExpiresAt)}
	}
	return nil
}

// isTTLDisabled reports whether TTL is fully disabled and can therefore be enabled. Disabling TTL takes up to an hour,
// during which it cannot be enabled again.
func isTTLDisabled(d *types.TimeToLiveDescription) bool {
	return d == nil || d.TimeToLiveStatus == "" || d.TimeToLiveStatus == types.TimeToLiveStatusDisabled
}
