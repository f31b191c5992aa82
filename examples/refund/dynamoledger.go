package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	awsconfig "github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
)

// dynamoLedger returns a function that adds rows to a DynamoDB table. Replace it if your ledger is elsewhere.
func dynamoLedger(ctx context.Context, table string) (addRowFunc, error) {
	cfg, err := awsconfig.LoadDefaultConfig(ctx)
	if err != nil {
		return nil, fmt.Errorf("loading the AWS settings for the ledger: %w", err)
	}
	client := dynamodb.NewFromConfig(cfg)
	return func(ctx context.Context, id, bankID string, r Refund) error {
		_, err := client.PutItem(ctx, &dynamodb.PutItemInput{
			TableName:           &table,
			ConditionExpression: new("attribute_not_exists(id)"),
			Item: map[string]types.AttributeValue{
				"id":      &types.AttributeValueMemberS{Value: id},
				"bank_id": &types.AttributeValueMemberS{Value: bankID},
				"charge":  &types.AttributeValueMemberS{Value: r.Charge},
				"cents":   &types.AttributeValueMemberN{Value: strconv.Itoa(r.Cents)},
			},
		})
		if _, exists := errors.AsType[*types.ConditionalCheckFailedException](err); err == nil || exists {
			return nil
		}
		return fmt.Errorf("writing to the ledger table %s: %w", table, err)
	}, nil
}
