package dynamo

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/ops/audit"
)

// History implements [audit.Reader]. It makes one consistent query per MB.
func (t *Table) History(ctx context.Context, key dedupe.Key) ([]audit.Entry, error) {
	id := partition(audit.Entry{Tenant: key.Tenant, Operation: key.Operation, KeyHash: key.Hash()})
	return t.query(ctx, id, time.Time{})
}

// Decisions implements [audit.Reader]. It makes one consistent query per MB.
func (t *Table) Decisions(ctx context.Context, since time.Time) ([]audit.Entry, error) {
	return t.query(ctx, decisionsID, since)
}

// Dropped returns the markers of missing entries, from since on.
func (t *Table) Dropped(ctx context.Context, since time.Time) ([]audit.Entry, error) {
	return t.query(ctx, droppedID, since)
}

func (t *Table) query(ctx context.Context, id string, since time.Time) ([]audit.Entry, error) {
	var entries []audit.Entry
	pages := dynamodb.NewQueryPaginator(t.client, &dynamodb.QueryInput{
		TableName: &t.table, ConsistentRead: aws.Bool(true),
		KeyConditionExpression:   aws.String("#o = :o AND #a >= :a"),
		ExpressionAttributeNames: map[string]string{"#o": attrOperation, "#a": attrEntryAt},
		ExpressionAttributeValues: map[string]types.AttributeValue{
			":o": text(id), ":a": text(since.UTC().Format(layout)),
		},
	})
	for pages.HasMorePages() {
		page, err := pages.NextPage(ctx)
		if err != nil {
			return nil, t.failed("read", causeOf(err))
		}
		for _, it := range page.Items {
			data, ok := it[attrEntry].(*types.AttributeValueMemberS)
			if !ok {
				return nil, t.failed("read", errors.New("an item has no attribute "+attrEntry+" of the type S"))
			}
			var e audit.Entry
			if err := json.Unmarshal([]byte(data.Value), &e); err != nil {
				return nil, t.failed("read", err)
			}
			entries = append(entries, e)
		}
	}
	return entries, nil
}
