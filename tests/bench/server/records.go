package server

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
)

// countRecords counts the items that the benchmarked consumer stored for its messages, to verify that it did the work.
// It ignores prefilled items and the checkpoints of claimonce's reconciler.
func (b *AWSBackend) countRecords() int {
	n := 0
	for _, item := range b.server.Items(table) {
		if id, _ := item["id"].(string); strings.Contains(id, keyPrefix) {
			n++
		}
	}
	return n
}

// prefillTable writes n filler items, each about the size of a completed operation's record. Their keys do not match
// any message.
func (b *AWSBackend) prefillTable(ctx context.Context, client *dynamodb.Client, n int) error {
	expires := strconv.FormatInt(time.Now().Add(24*time.Hour).Unix(), 10)
	for i := 0; i < n; {
		var puts []types.WriteRequest
		for ; i < n && len(puts) < 25; i++ {
			puts = append(puts, types.WriteRequest{PutRequest: &types.PutRequest{Item: map[string]types.AttributeValue{
				"id":         &types.AttributeValueMemberS{Value: "old" + strconv.Itoa(i)},
				"expires_at": &types.AttributeValueMemberN{Value: expires},
				"body":       &types.AttributeValueMemberB{Value: make([]byte, 300)},
			}}})
		}
		out, err := client.BatchWriteItem(ctx, &dynamodb.BatchWriteItemInput{
			RequestItems: map[string][]types.WriteRequest{table: puts},
		})
		if err != nil {
			return fmt.Errorf("filling the table: %w", err)
		}
		if len(out.UnprocessedItems) > 0 {
			return fmt.Errorf("filling the table: %d items were not processed", len(out.UnprocessedItems))
		}
	}
	return nil
}
