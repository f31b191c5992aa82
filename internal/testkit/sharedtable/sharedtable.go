// Package sharedtable simulates a DynamoDB table that is shared with another application, and checks that the other
// application's items are left unchanged.
package sharedtable

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
)

// A Layout names a table's keys and its TTL attribute. SortKey and TTL may be empty.
type Layout struct{ PartitionKey, SortKey, TTL string }

// SingleTable is the usual layout of a single-table design.
func SingleTable() Layout { return Layout{PartitionKey: "PK", SortKey: "SK", TTL: "TTL"} }

// Lookalike is the partition key of another application's item. It deliberately collides with the store ID for tenant
// "2", operation "456" and key "780".
const Lookalike = "1:23:456780"

type item = map[string]types.AttributeValue

// A Table is a DynamoDB table with no secondary index. It is seeded with another application's items, which are
// designed to be mistaken for claimonce records.
type Table struct {
	client  *dynamodb.Client
	name    string
	layout  Layout
	foreign []item
}

// Create creates the table and its items.
func Create(ctx context.Context, client *dynamodb.Client, name string, l Layout) (*Table, error) {
	t := &Table{client: client, name: name, layout: l, foreign: l.foreignItems()}
	if _, err := client.CreateTable(ctx, l.createTableInput(name)); err != nil {
		return nil, err
	}
	waiter := dynamodb.NewTableExistsWaiter(client, func(o *dynamodb.TableExistsWaiterOptions) {
		o.MinDelay = 100 * time.Millisecond
	})
	if err := waiter.Wait(ctx, &dynamodb.DescribeTableInput{TableName: &name}, time.Minute); err != nil {
		return nil, err
	}
	for _, it := range t.foreign {
		if _, err := client.PutItem(ctx, &dynamodb.PutItemInput{TableName: &name, Item: it}); err != nil {
			return nil, err
		}
	}
	if l.TTL == "" {
		return t, nil
	}
	_, err := client.UpdateTimeToLive(ctx, &dynamodb.UpdateTimeToLiveInput{
		TableName:               &name,
		TimeToLiveSpecification: &types.TimeToLiveSpecification{AttributeName: &l.TTL, Enabled: aws.Bool(true)},
	})
	return t, err
}

// CheckUnchanged returns an error if any of the other application's items was modified or deleted.
func (t *Table) CheckUnchanged(ctx context.Context) error {
	var errs []error
	for i, want := range t.foreign {
		key := item{t.layout.PartitionKey: want[t.layout.PartitionKey]}
		if t.layout.SortKey != "" {
			key[t.layout.SortKey] = want[t.layout.SortKey]
		}
		out, err := t.client.GetItem(ctx,
			&dynamodb.GetItemInput{TableName: &t.name, Key: key, ConsistentRead: aws.Bool(true)})
		if err == nil && !reflect.DeepEqual(out.Item, want) {
			err = fmt.Errorf("foreign item %d was changed or deleted", i)
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

func (l Layout) createTableInput(name string) *dynamodb.CreateTableInput {
	in := &dynamodb.CreateTableInput{TableName: &name, BillingMode: types.BillingModePayPerRequest}
	add := func(key string, kind types.KeyType) {
		in.KeySchema = append(in.KeySchema, types.KeySchemaElement{AttributeName: &key, KeyType: kind})
		in.AttributeDefinitions = append(in.AttributeDefinitions,
			types.AttributeDefinition{AttributeName: &key, AttributeType: types.ScalarAttributeTypeS})
	}
	add(l.PartitionKey, types.KeyTypeHash)
	if l.SortKey != "" {
		add(l.SortKey, types.KeyTypeRange)
	}
	return in
}

func (l Layout) foreignItems() (all []item) {
	expired := item{"co_schema": number("1"), "expires_at": number("1000"), "co_revision": text("7")}
	for id, attributes := range map[string]item{
		"USER#1":      expired,
		"USER#2":      {"email": text("ann@example.com")},
		"~check":      {"email": text("bob@example.com")},
		Lookalike:     expired,
		"1:23:456781": {"co_schema": number("1"), "co_state": text("in_progress")},
		"1:23:456782": {"co_schema": number("99"), "expires_at": number("1000")},
		"1:23:456783": {"co_schema": text("v1"), "expires_at": text("yesterday")},
		"1:23:456784": {"email": text("cem@example.com")},
	} {
		it := maps.Clone(attributes)
		it[l.PartitionKey] = text(id)
		if l.SortKey != "" {
			it[l.SortKey] = text("PROFILE")
		}
		all = append(all, it)
	}
	return all
}

func text(s string) types.AttributeValue   { return &types.AttributeValueMemberS{Value: s} }
func number(s string) types.AttributeValue { return &types.AttributeValueMemberN{Value: s} }
