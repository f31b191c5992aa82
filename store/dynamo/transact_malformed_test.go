package dynamo_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// A write that can never be accepted ends the completion as rejected, and does not hold the lease until somebody mends
// it.
func TestDDB13_MalformedWriteIsRejected(t *testing.T) {
	t.Parallel()
	for name, w := range map[string]types.TransactWriteItem{
		"no table": {Put: &types.Put{Item: map[string]types.AttributeValue{}}},
		"expression": {
			Update: &types.Update{
				TableName:        aws.String("sales"),
				Key:              map[string]types.AttributeValue{"id": &types.AttributeValueMemberS{Value: "x"}},
				UpdateExpression: aws.String("SET"),
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				l, key := newLedger(t, r.store, dedupe.Config{Transactional: true}), keyOf(t)
				op := want(t, l, key, `{}`, dedupe.OutcomeClaimed).Operation
				start := time.Now()
				set := ledgertest.Run(t.Context(), op,
					func(_ context.Context, op *dedupe.Operation) (store.Result, error) {
						return store.Result{}, dynamo.Together(op, w)
					})
				if set.State != store.StateRetryable || set.Err != nil ||
					set.HandlerErr == nil || !strings.Contains(set.HandlerErr.Error(), "write") {
					t.Errorf("got %v, %v, %v; want it retryable with the reason", set.State, set.Err, set.HandlerErr)
				}
				if took := time.Since(start); took > 10*time.Second {
					t.Errorf("it took %v", took)
				}
			})
		})
	}
}
