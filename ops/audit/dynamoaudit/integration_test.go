//go:build integration

package dynamoaudit_test

import (
	"context"
	"crypto/rand"
	"errors"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/audittest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/audit/dynamoaudit"
)

// externalServer provides access to a third-party DynamoDB server: a client for direct calls, and the options to pass
// to Open.
type externalServer struct {
	client *dynamodb.Client
	opts   []func(*config.LoadOptions) error
}

func newExternalServer(t *testing.T) externalServer {
	t.Helper()
	endpoint := os.Getenv("CLAIMONCE_DYNAMO_ENDPOINT")
	if endpoint == "" {
		t.Fatal("set CLAIMONCE_DYNAMO_ENDPOINT to the URL of a DynamoDB server, for example http://127.0.0.1:4566")
	}
	login := credentials.NewStaticCredentialsProvider("test", "test", "")
	return externalServer{
		client: dynamodb.NewFromConfig(aws.Config{
			Region: "us-east-1", Credentials: login, BaseEndpoint: &endpoint, HTTPClient: http.DefaultClient,
		}),
		opts: []func(*config.LoadOptions) error{
			config.WithRegion("us-east-1"), config.WithCredentialsProvider(login), config.WithBaseEndpoint(endpoint),
		},
	}
}

// name returns a unique table name, and arranges for the table to be deleted when the test ends.
func (o externalServer) name(t *testing.T) string {
	t.Helper()
	name := "audit-" + rand.Text()
	t.Cleanup(func() {
		_, _ = o.client.DeleteTable(context.Background(), &dynamodb.DeleteTableInput{TableName: &name})
	})
	return name
}

// newTable creates a table with Setup, checks that a second Setup changes nothing, and opens the table. It also reports
// whether the server supports TTL.
func (o externalServer) newTable(t *testing.T, cfg dynamoaudit.Config) (table *dynamoaudit.Table, ttl bool) {
	t.Helper()
	name := o.name(t)
	for _, created := range []bool{true, false} {
		rep, err := dynamoaudit.Setup(t.Context(), o.client, name)
		if err != nil || rep.Created != created || len(rep.Problems) > 0 || len(rep.Added) > 0 {
			t.Fatalf("got %+v, %v, want created %v", rep, err, created)
		}
		ttl = len(rep.Warnings) == 0
	}
	table, err := dynamoaudit.Open(t.Context(), name, cfg, o.opts...)
	if err != nil {
		t.Fatal(err)
	}
	return table, ttl
}

func TestIntegrationTableStoresOperationHistories(t *testing.T) {
	t.Parallel()
	table, ttl := newExternalServer(t).newTable(t, dynamoaudit.Config{})
	audittest.RunAuditedOperations(t, table, 30)
	for i := range 30 {
		audittest.WantHistory(t, table, audittest.NthOperationKey(i))
	}
	// Dynalite can describe a table's TTL setting but cannot enable TTL.
	if err := table.Check(t.Context()); (err != nil) == ttl {
		t.Errorf("server supports TTL = %v, but Check returned %v", ttl, err)
	}
}

func TestIntegrationOutcomesByTime(t *testing.T) {
	t.Parallel()
	table, _ := newExternalServer(t).newTable(t, dynamoaudit.Config{})
	audittest.CheckOutcomesQuery(t, table)
}

func TestIntegrationLongHistoryAndGaps(t *testing.T) {
	t.Parallel()
	table, _ := newExternalServer(t).newTable(t, dynamoaudit.Config{Retention: dynamoaudit.KeepForever})
	list := audittest.SampleEntries(audittest.NthOperationKey(1), 1200)
	for i := range list {
		list[i].Reason = strings.Repeat("x", 1000)
	}
	for range 2 { // Appending the same entries again must not create duplicates.
		if err := table.Append(t.Context(), list); err != nil {
			t.Fatal(err)
		}
	}
	got, err := audit.History(t.Context(), table, audittest.NthOperationKey(1))
	audittest.WantEntriesInOrder(t, got, err, len(list))
	now := time.Now().UTC()
	gaps := []audit.Entry{
		{ID: "b", Time: now, Event: audit.EventDropped, Dropped: 3},
		{ID: "a", Time: now.Add(-time.Hour), Event: audit.EventDropped, Dropped: 1},
	}
	if err := table.Append(t.Context(), gaps); err != nil {
		t.Fatal(err)
	}
	if got, err := table.Dropped(t.Context(), now.Add(-time.Minute)); err != nil ||
		len(got) != 1 || got[0].Dropped != 3 {
		t.Errorf("got %+v, %v", got, err)
	}
}

func TestIntegrationMissingOrWrongTableIsMisconfigured(t *testing.T) {
	t.Parallel()
	o := newExternalServer(t)
	name := o.name(t)
	if _, err := dynamoaudit.Open(t.Context(), name, dynamoaudit.Config{}, o.opts...); !errors.Is(err,
		dedupe.ErrMisconfigured) ||
		!strings.Contains(err.Error(), "no such table") {
		t.Errorf("without a table: got %v", err)
	}
	create(t, o.client, name, "", "id", "S")
	rep, err := dynamoaudit.Setup(t.Context(), o.client, name)
	if err != nil || rep.Created || len(rep.Problems) != 1 {
		t.Errorf("Setup: got %+v, %v", rep, err)
	}
	if _, err := dynamoaudit.Open(t.Context(), name, dynamoaudit.Config{}, o.opts...); !errors.Is(err,
		dedupe.ErrMisconfigured) ||
		!strings.Contains(err.Error(), "its key is id") {
		t.Errorf("Open: got %v", err)
	}
	table, err := dynamoaudit.New(o.client, name, dynamoaudit.Config{})
	if err != nil {
		t.Fatal(err)
	}
	if err := table.Append(t.Context(), audittest.SampleEntries(audittest.NthOperationKey(1), 1)); !errors.Is(err,
		dedupe.ErrMisconfigured) {
		t.Errorf("Append: got %v", err)
	}
}

func TestIntegrationEntriesThatAreTooLargeAreRejected(t *testing.T) {
	t.Parallel()
	table, _ := newExternalServer(t).newTable(t, dynamoaudit.Config{})
	list := audittest.SampleEntries(audittest.NthOperationKey(1), 3)
	list[1].Reason = strings.Repeat("x", 500<<10)
	if err := table.Append(t.Context(), list); !errors.Is(err, audit.ErrRejected) {
		t.Errorf("got %v", err)
	}
}

func TestIntegrationConsolesShareProposals(t *testing.T) {
	t.Parallel()
	server := newExternalServer(t)
	consoletest.RunProposalTests(t, func(t *testing.T) consoletest.AuditTable {
		table, _ := server.newTable(t, dynamoaudit.Config{})
		return table
	})
}
