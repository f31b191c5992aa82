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
	Amount    json.Number `json:"amount"` // A float64 would round money.
}

// Booked is the stored result: duplicates are answered with it.
type Booked struct {
	Entry string `json:"entry_id"`
	Key   string `json:"idempotency_key"`
}

// books holds the application's code.
type books struct {
	table string // the application's own
}

// book only describes the writes. The entry, the balance and the completion form one transaction, so a failed attempt
// leaves nothing behind and a retry is safe.
func (b books) book(_ context.Context, op *dedupe.Operation, req Entry) (Booked, error) {
	if _, err := req.Amount.Float64(); err != nil {
		return Booked{}, dedupe.Permanent(fmt.Errorf("the amount %q is not a number", req.Amount))
	}
	text := func(s string) types.AttributeValue { return &types.AttributeValueMemberS{Value: s} }
	amount := &types.AttributeValueMemberN{Value: req.Amount.String()}
	id := "entry#" + op.Key().StoreID()
	entry := types.TransactWriteItem{Put: &types.Put{
		TableName: &b.table,
		Item: map[string]types.AttributeValue{
			"id": text(id), "account": text(req.Account), "reference": text(req.Reference), "amount": amount,
		},
		// The condition refuses a duplicate even after its record has expired.
		ConditionExpression: aws.String("attribute_not_exists(id)"),
	}}
	balance := types.TransactWriteItem{Update: &types.Update{
		TableName: &b.table, Key: map[string]types.AttributeValue{"id": text("account#" + req.Account)},
		UpdateExpression:          aws.String("ADD balance :amount"),
		ExpressionAttributeValues: map[string]types.AttributeValue{":amount": amount},
	}}
	op.OnRejected(dedupe.Permanent) // The entry already exists, so no retry can help.
	return Booked{Entry: id, Key: op.Key().ID}, dynamo.Together(op, entry, balance)
}
