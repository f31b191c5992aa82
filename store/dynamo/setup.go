package dynamo

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/internal/aws/ddbinspect"
)

// A Report says what [Setup] or [Store.Inspect] found and did.
type Report struct {
	Created  bool     // Setup created the table
	Added    []string // parts added to an existing table
	Problems []string // differences that Setup left unchanged
	Warnings []string // features that the server lacks, such as TTL, and what could not be checked
}

// Setup creates the table with on-demand billing, its index and TTL, and waits until it is usable. ctx bounds the wait.
// On AWS that takes a few seconds, or longer when an index is added to a large table.
//
// Setup is safe to run again, for example after an interruption. It adds whatever an existing table lacks. It reports
// other differences in Problems and does not change them.
//
// Only one region of a global table may write. If the table names no such active region, Setup names the client's. It
// never changes that: see [Store.Activate].
func Setup(ctx context.Context, client *dynamodb.Client, table string) (Report, error) {
	s, err := New(client, table, Config{})
	if err != nil {
		return Report{}, err
	}
	rep, err := s.setup(ctx)
	if err != nil {
		return rep, s.wrapError("set up", err)
	}
	return rep, nil
}

func (s *Store) setup(ctx context.Context) (Report, error) {
	var rep Report
	_, err := s.client.CreateTable(ctx, createTableInput(s.table))
	if _, exists := errors.AsType[*types.ResourceInUseException](err); err != nil && !exists {
		return rep, fmt.Errorf("creating it: %w", err)
	}
	rep.Created = err == nil
	t, err := s.awaitTableActive(ctx)
	if err != nil {
		return rep, err
	}
	ours := createTableInput("")
	ourKeys := ddbinspect.FormatKeySchema(ours.KeySchema, ours.AttributeDefinitions)
	if ddbinspect.FormatKeySchema(t.KeySchema, t.AttributeDefinitions) != ourKeys {
		rep.Problems = checkTable(t)
		return rep, nil // somebody else's table: nothing is added to it
	}
	if isMultiRegionStrong(t) {
		rep.Problems = []string{problemMultiRegionStrong}
		return rep, nil
	}
	if err := s.ensureActiveRegion(ctx, t, &rep); err != nil {
		return rep, err
	}
	if err := s.ensureIndex(ctx, t, &rep); err != nil {
		return rep, err
	}
	hasTTL, err := s.ensureTTL(ctx, &rep)
	if err != nil {
		return rep, err
	}
	left, err := s.findTableProblems(ctx)
	rep.Problems = left.Problems
	rep.Warnings = left.Warnings
	if !hasTTL { // the server lacks TTL, which is not the table's fault
		rep.Problems = slices.DeleteFunc(rep.Problems, func(p string) bool { return p == problemTTLOff })
		rep.Warnings = []string{warnNoTTL}
	}
	return rep, err
}

func (s *Store) ensureIndex(ctx context.Context, t *types.TableDescription, rep *Report) error {
	if _, ok := attentionIndex(t); ok {
		return nil
	}
	if _, err := s.client.UpdateTable(ctx, addIndexInput(s.table)); err != nil {
		return fmt.Errorf("adding the index %s: %w", attentionIndexName, err)
	}
	rep.Added = append(rep.Added, "index "+attentionIndexName)
	_, err := s.awaitTableActive(ctx)
	return err
}

// ensureTTL enables TTL if it is off. supported is false if the server lacks TTL;
// some can describe it but not enable it.
func (s *Store) ensureTTL(ctx context.Context, rep *Report) (supported bool, err error) {
	d, err := s.describeTTL(ctx)
	if ddbinspect.IsUnsupported(err) {
		return false, nil
	}
	if err != nil || !hasTTLStatus(d, types.TimeToLiveStatusDisabled) {
		return true, err
	}
	err = s.callWithErrorAdvice(ctx, func(ctx context.Context) error {
		_, err := s.client.UpdateTimeToLive(ctx, &dynamodb.UpdateTimeToLiveInput{
			TableName: &s.table,
			TimeToLiveSpecification: &types.TimeToLiveSpecification{
				AttributeName: aws.String(attrExpiresAt), Enabled: aws.Bool(true),
			},
		})
		return err
	})
	switch {
	case ddbinspect.IsUnsupported(err):
		return false, nil
	case err != nil:
		return true, fmt.Errorf("switching TTL on: %w", err)
	case !rep.Created:
		rep.Added = append(rep.Added, "TTL on "+attrExpiresAt)
	}
	return true, nil
}

// awaitTableActive waits for the table and its indexes.
func (s *Store) awaitTableActive(ctx context.Context) (*types.TableDescription, error) {
	return ddbinspect.WaitUntilActive(ctx, s.describeTable, isTableReady)
}

func isTableReady(t *types.TableDescription) bool {
	for _, x := range t.GlobalSecondaryIndexes {
		if x.IndexStatus != "" && x.IndexStatus != types.IndexStatusActive {
			return false
		}
	}
	return t.TableStatus == types.TableStatusActive
}

// attentionIndexName names the sparse index of records that need the attention of a reconciler or an operator, such as
// unknown outcomes. Its partition key is one of sixteen shards. Its sort key is the time since which a record has
// needed attention.
const attentionIndexName = "attention"

// createTableInput is the one definition of the table: Setup makes it, Check compares with it.
func createTableInput(table string) *dynamodb.CreateTableInput {
	return &dynamodb.CreateTableInput{
		TableName: &table, BillingMode: types.BillingModePayPerRequest,
		AttributeDefinitions: []types.AttributeDefinition{
			{AttributeName: aws.String(attrID), AttributeType: types.ScalarAttributeTypeS},
			{AttributeName: aws.String(attrShard), AttributeType: types.ScalarAttributeTypeS},
			{AttributeName: aws.String(attrAttentionAt), AttributeType: types.ScalarAttributeTypeN},
		},
		KeySchema: []types.KeySchemaElement{{AttributeName: aws.String(attrID), KeyType: types.KeyTypeHash}},
		GlobalSecondaryIndexes: []types.GlobalSecondaryIndex{{
			IndexName: aws.String(attentionIndexName),
			KeySchema: []types.KeySchemaElement{
				{AttributeName: aws.String(attrShard), KeyType: types.KeyTypeHash},
				{AttributeName: aws.String(attrAttentionAt), KeyType: types.KeyTypeRange},
			},
			Projection: &types.Projection{ProjectionType: types.ProjectionTypeKeysOnly},
		}},
	}
}

// addIndexInput adds the attention index to a table that lacks it.
func addIndexInput(table string) *dynamodb.UpdateTableInput {
	want := createTableInput(table)
	x := want.GlobalSecondaryIndexes[0]
	return &dynamodb.UpdateTableInput{
		TableName: &table, AttributeDefinitions: want.AttributeDefinitions,
		GlobalSecondaryIndexUpdates: []types.GlobalSecondaryIndexUpdate{{
			Create: &types.CreateGlobalSecondaryIndexAction{
				IndexName: x.IndexName, KeySchema: x.KeySchema, Projection: x.Projection,
			},
		}},
	}
}
