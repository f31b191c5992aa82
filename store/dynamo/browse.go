package dynamo

import (
	"context"
	"encoding/base64"
	"strconv"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/store"
)

// browse answers a query for whole records.
func (s *Store) browse(ctx context.Context, q store.Query) (store.Listing, error) {
	c := condition{
		expression: "#schema <= :schema",
		names:      map[string]string{"#schema": attrSchema},
		values:     item{":schema": numberValue(store.SchemaVersion)},
	}
	if len(q.States) > 0 {
		names := make([]string, len(q.States))
		for i, st := range q.States {
			names[i] = ":s" + strconv.Itoa(i)
			c.values[names[i]] = textValue(st.String())
		}
		c.names["#state"] = attrState
		c.expression += " AND #state IN (" + strings.Join(names, ", ") + ")"
	}
	if !q.ClaimedBefore.IsZero() {
		c.expression += " AND " + attrClaimedAt + " < :claimed"
		c.values[":claimed"] = numberValue(millisUp(q.ClaimedBefore))
	}
	if q.Unreadable != nil {
		c.expression += " OR attribute_not_exists(#schema) OR NOT #schema <= :schema" // AND binds closer
	}
	out, next, err := s.page(ctx, q.Page, q.Limit, c)
	if err != nil {
		return store.Listing{}, err
	}
	found := store.Listing{Read: int(out.ScannedCount), Next: next}
	for _, it := range out.Items {
		id, _ := textOf(it[attrID])
		if id == regionID {
			continue
		}
		rec, err := browsed(it)
		if err == nil {
			found.Records = append(found.Records, rec)
		} else if q.Unreadable != nil {
			q.Unreadable(id, err)
		}
	}
	return found, nil
}

// browsed decodes an item, which another program may have written.
func browsed(it item) (store.Record, error) {
	d := &decoder{item: it}
	key, err := store.ParseStoreID(d.text(attrID))
	if err == nil {
		return decode(key, it)
	}
	d.expiry()
	d.fail(attrID, "does not belong to an operation: another program wrote it")
	return store.Record{}, d.err
}

// page is one Scan call of the whole table.
func (s *Store) page(
	ctx context.Context, page string, limit int, c condition,
) (out *dynamodb.ScanOutput, next string, err error) {
	start, err := base64.RawURLEncoding.DecodeString(page)
	if err != nil {
		return nil, "", errPage
	}
	in := &dynamodb.ScanInput{
		TableName: &s.table, Limit: limitOf(limit),
		FilterExpression: &c.expression, ExpressionAttributeNames: c.names, ExpressionAttributeValues: c.values,
	}
	if len(start) > 0 {
		in.ExclusiveStartKey = item{attrID: textValue(string(start))}
	}
	err = s.call(ctx, func(ctx context.Context) (err error) {
		out, err = s.client.Scan(ctx, in)
		return err
	})
	if err != nil {
		return nil, "", err
	}
	if last, ok := textOf(orNone(out.LastEvaluatedKey)); ok {
		next = base64.RawURLEncoding.EncodeToString([]byte(last))
	}
	return out, next, nil
}

// Size returns the approximate number of items in the table. DynamoDB updates the count about every six hours. Size
// needs the permission dynamodb:DescribeTable.
func (s *Store) Size(ctx context.Context) (int64, error) {
	t, err := s.describe(ctx)
	if err != nil {
		return 0, s.failed("ask for the size of", err)
	}
	return aws.ToInt64(t.ItemCount), nil
}
