//go:build long

package costs_test

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/largetable"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store/dynamo"
)

const (
	scanTarget = 24 * time.Hour
	// These match the Terraform module: its schedule, and its Lambda timeout minus the time that the adapter reserves.
	lambdaInterval, lambdaTime = 5 * time.Minute, 23 * time.Second
)

// This benchmark is written as a test because synctest's fake clock is available only in tests. It uses the real store
// with default settings.
func TestScanKeepsUpWithALargeTable(t *testing.T) {
	if basetest.Race {
		basetest.SkipToJob(t, "release/bench", "too slow under the race detector")
	}
	for name, scan := range map[string]func(*testing.T, *dynamo.Store) reconcile.Backlog{
		"container": scanInContainer, "Lambda": scanOnLambda,
	} {
		for _, records := range []int64{50e6, 500e6} {
			t.Run(fmt.Sprint(name, "/", records), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					large, s := newLargeStore(t, records)
					began := time.Now()
					ended := scan(t, s).ScannedAt
					used := large.Usage()
					if ended.IsZero() || used.Records < records || used.Records > records*103/100 {
						t.Fatalf("got %d reads in %v, want each record read once", used.Records, time.Since(began))
					}
					t.Logf("%v with %d readers and %.0f read units",
						ended.Sub(began).Round(time.Minute), used.MaxInFlight, used.ReadUnits)
				})
			})
		}
	}
}

func scanInContainer(t *testing.T, s *dynamo.Store) reconcile.Backlog {
	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithTimeout(t.Context(), scanTarget)
	defer stop()
	r := defaultReconciler(t, s)
	running.Go(func() { _ = r.Run(ctx) })
	for ctx.Err() == nil && r.Backlog().ScannedAt.IsZero() {
		time.Sleep(time.Minute)
	}
	return r.Backlog()
}

// scanOnLambda simulates scheduled Lambda invocations, each of which is a cold start.
func scanOnLambda(t *testing.T, s *dynamo.Store) (last reconcile.Backlog) {
	for began := time.Now(); last.ScannedAt.IsZero() && time.Since(began) < scanTarget; {
		next, r := time.After(lambdaInterval), defaultReconciler(t, s)
		ctx, cancel := context.WithTimeout(t.Context(), lambdaTime)
		if err := r.RunOnce(ctx); err != nil {
			t.Error(err)
		}
		cancel()
		last = r.Backlog()
		<-next
	}
	return last
}

func newLargeStore(t *testing.T, records int64) (*largetable.SyntheticTable, *dynamo.Store) {
	t.Helper()
	large := largetable.New(awstest.New().Client().Transport)
	client := dynamodb.NewFromConfig(aws.Config{
		Region: "eu-west-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient: &http.Client{Transport: large}, BaseEndpoint: aws.String("http://aws.invalid"),
	})
	if _, err := dynamo.Setup(t.Context(), client, table); err != nil {
		t.Fatal(err)
	}
	s, err := dynamo.New(client, table, dynamo.Config{})
	if err != nil {
		t.Fatal(err)
	}
	large.SetRecordCount(records)
	return large, s
}

func defaultReconciler(t *testing.T, s *dynamo.Store) *reconcile.Reconciler {
	t.Helper()
	client, err := dedupe.NewClient(s, dedupe.Config{Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	r, err := reconcile.New(client, "refund", dedupe.AtMostOnce(), reconcile.Config{})
	if err != nil {
		t.Fatal(err)
	}
	return r
}
