package reconcile_test

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// newTable makes a table in this process, and gives a way to open it as one more worker does.
func newTable(t *testing.T) (open func() *dynamo.Store, server *awstest.Server) {
	t.Helper()
	server = awstest.New()
	client := dynamodb.NewFromConfig(aws.Config{
		Region: "eu-central-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient: server.Client(), BaseEndpoint: aws.String("http://dynamodb.invalid"),
	})
	if _, err := dynamo.Setup(t.Context(), client, "claimonce"); err != nil {
		t.Fatal(err)
	}
	return func() *dynamo.Store {
		s, err := dynamo.New(client, "claimonce", dynamo.Config{})
		if err != nil {
			t.Fatal(err)
		}
		return s
	}, server
}

// What finished operations cost a reconciler: nothing. A pass over the two empty lists is 32 queries of half a unit.
func TestFinishedRecordsCostNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		open, server := newTable(t)
		l, b := newLedger(t, open(), marked), newBank()
		for i := range 200 {
			if got := pay(t, l, b, i); got != store.StateCompleted {
				t.Fatal(got)
			}
		}
		before := server.Usage("claimonce")
		server.ResetCalls()
		r := newRunner(t, l, lookUp(b.lookUp),
			with(func(c *config) { c.ScanEvery = reconcile.NeverScan }))
		if c, err := r.RunOnce(context.WithoutCancel(t.Context())); err != nil || c != (counts{}) {
			t.Errorf("%+v, %v; want nothing found", c, err)
		}
		after := server.Usage("claimonce")
		if n, read := server.Count(""), after.Read-before.Read; n != 32 || read > 16 {
			t.Errorf("%d calls and %v read units, want 32 and at most 16", n, read)
		}
	})
}
