//go:build long

package reconcile_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/store/memstore"
)

// All reconcilers share one backoff schedule for a failed lookup: 30s, 1m, and so on, up to 1h. After MaxLookups
// attempts, they give up and leave the record to an operator.
func TestFailedLookupsBackOffAndStopAtMaxLookups(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		records := memstore.New()
		client, w := newClient(t, records, withoutLookups), &eventLog{}
		runAndCrash(t, client, 1, startStep(t, newBank(), false))
		var at []time.Time
		by := lookupRecovery(func(context.Context, reconcile.Query) (string, bool, error) {
			at = append(at, time.Now())
			return "", false, errBankDown
		})
		cfg := with(func(c *config) { c.MaxLookups, c.AttentionPollInterval, c.Observe = 10, time.Second, w.observe })
		var stops []func()
		for range 3 {
			r := newTestReconciler(t, newClient(t, records, withoutLookups), by, cfg)
			stops = append(stops, startReconciler(t, r))
		}
		time.Sleep(48 * time.Hour)
		for _, stop := range stops {
			stop()
		}
		var gaps []time.Duration
		for i := 1; i < len(at); i++ {
			gaps = append(gaps, at[i].Sub(at[i-1]).Truncate(10*time.Second))
		}
		m := time.Minute
		// The first delay exceeds 30s because it must cover the lookup, the grace period and the write.
		want := []time.Duration{50 * time.Second, m, 2 * m, 4 * m, 8 * m, 16 * m, 32 * m, 60 * m, 60 * m}
		if !slices.Equal(gaps, want) {
			t.Errorf("delays between lookups are %v, want %v", gaps, want)
		}
		// The reconcilers take turns polling the attention list, so some of them may never see the record.
		givenUp, stillUnknown := w.countOf(reconcile.KindGivenUp), w.countOf(reconcile.KindStillUnknown)
		if givenUp < 1 || givenUp > len(stops) || stillUnknown != 10 {
			t.Errorf("got %d KindGivenUp and %d KindStillUnknown events, want 1 to 3 and 10",
				givenUp, stillUnknown)
		}
		found, err := dedupetest.EngineOf(client).List(t.Context(), store.Query{Attention: true})
		if err != nil || len(found.Records) != 1 {
			t.Errorf("got %v, %v; want the record on the attention list", found.Records, err)
		}
	})
}

// Reconcilers in three processes share one table. Whether a record is found through the index or by the scan, it is
// looked up once and resolved once, even though some DynamoDB responses are lost.
func TestReconcilersSharingATableResolveEachRecordOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		open, server := newTable(t)
		client, b := newClient(t, open(), withoutLookups), newBank()
		for i := range 40 {
			runAndCrash(t, client, i, startStep(t, b, i%2 == 0))
		}
		time.Sleep(2 * time.Minute)
		for i := range 20 { // A redelivery adds these records to the index. Only the scan can find the rest.
			claim(t, client, i)
		}
		lost := awstest.DropResponse("PutItem")
		puts := 0
		lost.Match = func(awstest.Call) bool {
			puts++
			return puts%5 == 0
		}
		server.Inject(lost)
		w := &eventLog{}
		var stops []func()
		for range 3 {
			r := newTestReconciler(t, newClient(t, open(), withoutLookups),
				lookupRecovery(b.lookup), with(func(c *config) {
					c.AttentionPollInterval, c.ScanInterval, c.ScanSegments, c.Observe = 10*time.Second, time.Minute, 3,
						w.observe
				}))
			stops = append(stops, startReconciler(t, r))
		}
		time.Sleep(20 * time.Minute)
		for _, stop := range stops {
			stop()
		}
		for i := range 40 {
			want := map[bool]store.State{true: store.StateCompleted, false: store.StateRetryable}[i%2 == 0]
			if got := stateOf(t, client, i); got != want {
				t.Errorf("operation %d is %v, want %v", i, got, want)
			}
		}
		if b.lookups() != 40 || w.countOf(reconcile.KindResolved) != 40 {
			t.Errorf("%d lookups and %d resolved, want 40 of each", b.lookups(), w.countOf(reconcile.KindResolved))
		}
	})
}

// Nearly all records on the attention list belong to another operation. The reconciler must still count all of its own.
func TestCountingAHundredThousandListedRecordsIsCheap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const listed, own, processes, minutes = 100_000, 1000, 10, 8
		open, server := newTable(t)
		table, at := open(), time.Now().UTC().Add(-time.Hour)
		for i := range listed {
			key := dedupe.Key{Operation: "mail", ID: fmt.Sprintf("%026d", i)}
			if i < own {
				key.Operation = "pay"
			}
			rec := store.Record{
				Schema: store.SchemaVersion, Key: key, Revision: "r", Fingerprint: "v1:same",
				Recovery:  store.Recovery{Mode: store.Rerun},
				Attention: store.Attention{At: at},
			}
			exhausted(&rec)
			if _, err := table.CompareAndSwap(t.Context(), key, store.AbsentAt(at), rec); err != nil {
				t.Fatal(err)
			}
			server.ResetCalls()
		}
		var all []*testReconciler
		for range processes {
			r := newTestReconciler(t, newClient(t, open(), withoutLookups), withoutLookups,
				with(func(c *config) { c.ScanInterval = reconcile.NeverScan }))
			defer startReconciler(t, r)()
			all = append(all, r)
		}
		time.Sleep(3 * time.Minute)
		before := server.Usage("claimonce")
		server.ResetCalls()
		time.Sleep(minutes * time.Minute)
		calls, units := server.CallCount("")/minutes, (server.Usage("claimonce").Read-before.Read)/minutes
		t.Logf("%d calls and %.0f read units a minute", calls, units)
		if calls > 80 || units > 350 {
			t.Errorf("got %d calls and %.0f read units a minute, want at most 80 and 350", calls, units)
		}
		for _, r := range all {
			if b := r.Backlog(); !b.Fresh() || b.NeedsOperator != own {
				t.Errorf("got %+v, want a fresh backlog with %d records that need an operator", b, own)
			}
		}
	})
}

// newTable creates a table in an in-process fake of DynamoDB. Each call to open returns a new store for that table,
// simulating a separate worker.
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
