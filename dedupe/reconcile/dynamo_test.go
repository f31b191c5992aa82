package reconcile_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/awstest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/store/dynamo"
)

// newTable makes a table in this process, and gives a way to open it as one more worker does.
func newTable(t *testing.T) (open func() *dynamo.Store, server *awstest.Server) {
	t.Helper()
	server = awstest.New(awstest.Config{})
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

// Three runners of three processes over one table: found by the index and by the scan, asked about once, settled once,
// whatever answers of the table are lost.
func TestLIF04_ThreeRunnersOverOneTable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		open, server := newTable(t)
		l, b := newLedger(t, open(), dedupe.RerunUnlessBegun), newBank()
		for i := range 40 {
			dies(t, l, i, begins(t, b, i%2 == 0))
		}
		time.Sleep(2 * time.Minute)
		for i := range 20 { // those of which a redelivery came are in the index, the others only the scan finds
			claim(t, l, i)
		}
		lost := awstest.DropAnswer("PutItem")
		puts := 0
		lost.Match = func(awstest.Call) bool {
			puts++
			return puts%5 == 0
		}
		server.Inject(lost)
		w := &watch{}
		var stops []func()
		for range 3 {
			r := newRunner(t, newLedger(t, open(), dedupe.RerunUnlessBegun),
				reconcile.LookUp(b.lookUp), with(func(c *reconcile.Config) {
					c.Every, c.ScanEvery, c.Segments, c.Observe = 10*time.Second, time.Minute, 3, w.observe
				}))
			stops = append(stops, running(t, r))
		}
		time.Sleep(20 * time.Minute)
		for _, stop := range stops {
			stop()
		}
		for i := range 40 {
			want := map[bool]dedupe.State{true: dedupe.StateCompleted, false: dedupe.StateReleased}[i%2 == 0]
			if got := stateOf(t, l, i); got != want {
				t.Errorf("operation %d is %v, want %v", i, got, want)
			}
		}
		if b.questions() != 40 || w.of(reconcile.KindResolved) != 40 {
			t.Errorf("%d questions and %d settled, want 40 of each", b.questions(), w.of(reconcile.KindResolved))
		}
	})
}

// What finished operations cost a reconciler: nothing. A pass over an empty list is sixteen queries of half a unit.
func TestFinishedRecordsCostNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		open, server := newTable(t)
		l, b := newLedger(t, open(), dedupe.RerunUnlessBegun), newBank()
		for i := range 200 {
			if got := pay(t, l, b, i); got != dedupe.StateCompleted {
				t.Fatal(got)
			}
		}
		before := server.Usage("claimonce")
		server.ResetCalls()
		r := newRunner(t, l, reconcile.LookUp(b.lookUp),
			with(func(c *reconcile.Config) { c.ScanEvery = reconcile.NeverScan }))
		if c, err := r.RunOnce(context.WithoutCancel(t.Context())); err != nil || c != (reconcile.Counts{}) {
			t.Errorf("%+v, %v; want nothing found", c, err)
		}
		after := server.Usage("claimonce")
		if n, read := server.Count(""), after.Read-before.Read; n != 16 || read > 8 {
			t.Errorf("%d calls and %v read units, want 16 and at most 8", n, read)
		}
	})
}
