package dynamo

import (
	"context"
	"encoding/json"
	"errors"
	"reflect"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/ops/audit"
)

// HistoryByHash implements [audit.Reader]. It makes one consistent query per MB, and one for each entry that names an
// operator. Workers may write to a history, so such an entry is [audit.Entry.Unverified] unless the decisions have it.
func (t *Table) HistoryByHash(ctx context.Context, tenant, operation, hash string) ([]audit.Entry, error) {
	id := partition(audit.Entry{Tenant: tenant, Operation: operation, KeyHash: hash})
	entries, err := t.query(ctx, id, time.Time{})
	if err != nil {
		return nil, err
	}
	if err := t.verify(ctx, entries); err != nil {
		return nil, err
	}
	return entries, nil
}

// verify marks each operator's entry that differs from its copy among the decisions, where no worker may write.
// It queries, because a viewer has no permission for GetItem.
func (t *Table) verify(ctx context.Context, entries []audit.Entry) error {
	for i, e := range entries {
		if e.Operator == "" {
			continue
		}
		in := t.queryInput(decisionsID, e.Time)
		in.KeyConditionExpression = aws.String("#o = :o AND #a = :a")
		in.ExpressionAttributeValues[":a"] = text(sortKey(e))
		copies, err := t.decode(t.client.Query(ctx, in))
		if err != nil {
			return err
		}
		if len(copies) != 1 || !reflect.DeepEqual(copies[0], e) {
			entries[i] = e.Unverified()
		}
	}
	return nil
}

// Decisions implements [audit.Reader]. It makes one consistent query per MB.
func (t *Table) Decisions(ctx context.Context, since time.Time) ([]audit.Entry, error) {
	return t.query(ctx, decisionsID, since)
}

// Dropped returns the markers of missing entries, from since on.
func (t *Table) Dropped(ctx context.Context, since time.Time) ([]audit.Entry, error) {
	return t.query(ctx, droppedID, since)
}

func (t *Table) query(ctx context.Context, id string, since time.Time) (entries []audit.Entry, err error) {
	for pages := dynamodb.NewQueryPaginator(t.client, t.queryInput(id, since)); pages.HasMorePages(); {
		page, err := t.decode(pages.NextPage(ctx))
		if err != nil {
			return nil, err
		}
		entries = append(entries, page...)
	}
	return entries, nil
}

func (t *Table) queryInput(id string, since time.Time) *dynamodb.QueryInput {
	return &dynamodb.QueryInput{
		TableName: &t.table, ConsistentRead: aws.Bool(true),
		KeyConditionExpression:   aws.String("#o = :o AND #a >= :a"),
		ExpressionAttributeNames: map[string]string{"#o": attrOperation, "#a": attrEntryAt},
		ExpressionAttributeValues: map[string]types.AttributeValue{
			":o": text(id), ":a": text(since.UTC().Format(layout)),
		},
	}
}

// decode returns the entries of a query's answer.
func (t *Table) decode(page *dynamodb.QueryOutput, err error) ([]audit.Entry, error) {
	if err != nil {
		return nil, t.failed("read", causeOf(err))
	}
	entries := make([]audit.Entry, len(page.Items))
	for i, it := range page.Items {
		data, ok := it[attrEntry].(*types.AttributeValueMemberS)
		if !ok {
			return nil, t.failed("read", errors.New("an item has no attribute "+attrEntry+" of the type S"))
		}
		if err := json.Unmarshal([]byte(data.Value), &entries[i]); err != nil {
			return nil, t.failed("read", err)
		}
	}
	return entries, nil
}
