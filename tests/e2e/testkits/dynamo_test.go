package testkits_test

import (
	"context"
	"crypto/rand"
	"errors"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/testsetup"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// The handler writes one item inside its transaction and, by mistake, another outside it. All runs use the same tables
// and the same key.
func TestEveryCrashRepeatsOnlyAWriteOutsideTheTransaction(t *testing.T) {
	t.Parallel()
	server := awstest.New()
	client := dynamodb.New(dynamodb.Options{
		Region: "us-east-1", BaseEndpoint: new("http://aws.test"), HTTPClient: server.Client(),
	})
	_, setupErr := dynamo.Setup(t.Context(), client, "records")
	records, err := dynamo.New(client, "records", dynamo.Config{})
	if err := errors.Join(setupErr, err,
		testsetup.CreateApplicationTable(t.Context(), client, "inside"),
		testsetup.CreateApplicationTable(t.Context(), client, "outside")); err != nil {
		t.Fatal(err)
	}
	cfg := consumer.Config{
		Operation: strings.Repeat("o", store.MaxScopeLength), // The test prefix must work even at the maximum length.
		Store:     records, Recovery: dedupe.AtLeastOnce(), Dedupe: dedupe.Config{Transactional: true},
		Handler: consumer.JSON(func(ctx context.Context, op *dedupe.Operation, _ int) (string, error) {
			item := map[string]types.AttributeValue{"id": &types.AttributeValueMemberS{Value: rand.Text()}}
			_, err := client.PutItem(ctx, &dynamodb.PutItemInput{TableName: new("outside"), Item: item})
			write := types.TransactWriteItem{Put: &types.Put{TableName: new("inside"), Item: item}}
			return "booked", errors.Join(err, dynamo.Tx(op, write))
		}),
	}
	var runs, twice []string
	consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
		runs = append(runs, path.Base(t.Name()))
		before := len(server.Items("outside"))
		w.UseConfiguredStore = true
		m := consumertest.Message("entry-1", 1)
		end := w.Run(cfg, m, m)
		if got := len(server.Items("inside")); end != consumertest.Completed || got != len(runs) {
			t.Errorf("got %s with %d items after %d runs, want completed with one item per run", end, got, len(runs))
		}
		if len(server.Items("outside")) == before+2 {
			twice = append(twice, path.Base(t.Name()))
		}
	})
	if want := []string{"crash_before_the_commit"}; !slices.Equal(twice, want) {
		t.Errorf("the runs %q wrote twice, want %q", twice, want)
	}
	if got := server.CallCount("TransactWriteItems"); got != len(runs)+1 {
		t.Errorf("got %d commits in the runs %q, want one per run plus a retry after the lost response", got, runs)
	}
}
