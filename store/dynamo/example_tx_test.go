package dynamo_test

import (
	"context"
	"fmt"
	"log"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/dynamo"
)

// This example posts a ledger entry to the application's own table. The entry, the balance update and the operation's
// completion are committed in one transaction, so a failed attempt leaves nothing behind and is safe to retry.
func ExampleTx() {
	ctx := context.Background()
	_, records := emulatedTables(ctx) // On AWS, use dynamo.Table("claimonce").
	client, err := dedupe.NewClient(records, dedupe.Config{Transactional: true})
	if err != nil {
		log.Fatal(err)
	}
	key := dedupe.Key{Operation: "book", ID: "entry-1"}
	handler := func(_ context.Context, op *dedupe.Operation) (string, error) { return book(op, "acc-1", "12.50") }
	for range 2 {
		reply, err := dedupe.Do(ctx, client, key, []byte("12.50"), dedupe.AtLeastOnce(), handler)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println("skipped:", reply.Skipped)
	}
	// Output:
	// skipped: false
	// skipped: true
}

// book adds the writes to the operation's transaction without executing them. It returns the entry's id.
func book(op *dedupe.Operation, account, amount string) (string, error) {
	text := func(s string) types.AttributeValue { return &types.AttributeValueMemberS{Value: s} }
	id := "entry#" + op.Key().StoreID()
	number := &types.AttributeValueMemberN{Value: amount}
	entry := types.TransactWriteItem{Put: &types.Put{
		TableName: aws.String("books"),
		Item:      map[string]types.AttributeValue{"id": text(id), "account": text(account), "amount": number},
		// The condition rejects a duplicate even after its record has expired.
		ConditionExpression: aws.String("attribute_not_exists(id)"),
	}}
	balance := types.TransactWriteItem{Update: &types.Update{
		TableName:                 aws.String("books"),
		Key:                       map[string]types.AttributeValue{"id": text("account#" + account)},
		UpdateExpression:          aws.String("ADD balance :amount"),
		ExpressionAttributeValues: map[string]types.AttributeValue{":amount": number},
	}}
	// If the entry already exists, leave the operation to an operator. Permanent would report that nothing was booked,
	// and the caller could then book it again under a new key.
	op.OnRejected(dedupe.Unknown)
	return id, dynamo.Tx(op, entry, balance)
}
