package dynamo_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/smithy-go/middleware"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/dynamo"
)

// A caller that leaves may use its buffer for another operation's result at once, while its own write has yet to be
// sent with those of others.
func TestGroupCommitKeepsNoSliceOfACallerWhoLeft(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		claimed := claimOf(t, 1)
		r.put(t, dedupe.AbsentAt(noon), claimed)
		ctx, leave := context.WithCancel(t.Context())
		reused := make(chan struct{})
		s, err := env{client: before(r.client, func() {
			leave()
			<-reused
		}), table: r.table}.statements(dynamo.Config{})
		if err != nil {
			t.Fatal(err)
		}
		done := sample(t, "completed")
		done.Key, done.Revision, done.Result = claimed.Key, "done", &dedupe.Result{Body: []byte("paid 1")}
		want := done.Clone()
		_, err = s.Swap(ctx, done.Key, dedupe.AtRevision(claimed.Revision), done)
		if !errors.Is(err, context.Canceled) {
			t.Errorf("got %v, want the context's end", err)
		}
		copy(done.Result.Body, "paid 2")
		close(reused)
		synctest.Wait()
		r.wantStored(t, want.Key, want)
	})
}

// before is a client that does something before each call for several records, when nothing of it is encoded yet.
func before(client *dynamodb.Client, do func()) *dynamodb.Client {
	return dynamodb.New(client.Options(), func(o *dynamodb.Options) {
		o.APIOptions = append(o.APIOptions, func(stack *middleware.Stack) error {
			return stack.Initialize.Add(middleware.InitializeMiddlewareFunc("before", func(
				ctx context.Context, in middleware.InitializeInput, next middleware.InitializeHandler,
			) (middleware.InitializeOutput, middleware.Metadata, error) {
				if _, ok := in.Parameters.(*dynamodb.BatchExecuteStatementInput); ok {
					do()
				}
				return next.HandleInitialize(ctx, in)
			}), middleware.Before)
		})
	})
}
