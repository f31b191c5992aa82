package main

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/dynamo"
)

// Entry is a request to book an amount.
type Entry struct {
	Account   string      `json:"account"`
	Reference string      `json:"reference"`
	Amount    json.Number `json:"amount"` // as written: an amount of money is no binary fraction
}

// Booked is the stored result: duplicates are answered with it.
type Booked struct {
	Entry string `json:"entry_id"`
	Key   string `json:"idempotency_key"`
}

// books is the business of this worker: the code that an application would write.
type books struct {
	table string // the application's own
}

// book does nothing but say what is to be written: the entry, the balance and the completion are one transaction, so that an attempt
// which ended early left nothing behind, and running it again is exactly once.
func (b books) book(_ context.Context, op *dedupe.Operation, req Entry) (Booked, error) {
	if _, err := req.Amount.Float64(); err != nil {
		return Booked{}, dedupe.Permanent(fmt.Errorf("the amount %q is no number", req.Amount))
	}
	text := func(s string) types.AttributeValue { return &types.AttributeValueMemberS{Value: s} }
	amount := &types.AttributeValueMemberN{Value: req.Amount.String()}
	id := "entry#" + op.Key().StoreID()
	entry := types.TransactWriteItem{Put: &types.Put{
		TableName: &b.table,
		Item: map[string]types.AttributeValue{
			"id": text(id), "account": text(req.Account), "reference": text(req.Reference), "amount": amount,
		},
		ConditionExpression: aws.String("attribute_not_exists(id)"), // refuses duplicates that come when the record has expired, too
	}}
	balance := types.TransactWriteItem{Update: &types.Update{
		TableName: &b.table, Key: map[string]types.AttributeValue{"id": text("account#" + req.Account)},
		UpdateExpression: aws.String("ADD balance :amount"), ExpressionAttributeValues: map[string]types.AttributeValue{":amount": amount},
	}}
	op.OnRejected(dedupe.Permanent) // a refused entry is one that is there already, and stays refused
	return Booked{Entry: id, Key: op.Key().ID}, dynamo.Together(op, entry, balance)
}
