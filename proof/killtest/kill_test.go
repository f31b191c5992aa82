//go:build kill

package killtest_test

import (
	"context"
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	ddb "github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/killpoint"
	"github.com/claimonce/claimonce/internal/testkit/psp"
	"github.com/claimonce/claimonce/internal/testkit/stage"
	"github.com/claimonce/claimonce/store"
)

// atOnce is how many rows run at a time: they wait for leases most of the time.
const atOnce = "24"

func TestMain(m *testing.M) {
	flag.Parse()
	if err := flag.Set("test.parallel", atOnce); err != nil {
		panic(err)
	}
	os.Exit(m.Run())
}

// A worker killed at each point, or left without an answer: one charge, and everything settled.
func TestKillPoints(t *testing.T) {
	t.Parallel()
	place := newPlace(t)
	for _, r := range table() {
		t.Run(r.String(), func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), 6*time.Minute)
			defer cancel()
			w := place.newWorld(t, r)
			w.send(ctx, t)
			for _, at := range []killpoint.Point{r.first, r.point} {
				if at != 0 {
					w.dies(ctx, t, at)
				}
			}
			end := w.survivor(t)
			rec := w.settled(ctx, t)
			w.arrived(ctx, t)
			end()
			w.compare(ctx, t, rec)
		})
	}
}

const key = "order-1"

func (w *world) send(ctx context.Context, t *testing.T) {
	t.Helper()
	reference := "inv-1" + w.row.fault.word()
	if w.row.declines {
		reference += "-declined"
	}
	body := fmt.Sprintf(`{"reference":%q,"account":"acc-1","amount":"12.50","currency":"EUR"}`, reference)
	if err := stage.Send(ctx, w.messages, w.queue, stage.Message{Key: key, Body: body}); err != nil {
		t.Fatal(err)
	}
}

// settled waits until the operation has its outcome, its messages are out, and the queue is empty.
func (w *world) settled(ctx context.Context, t *testing.T) store.Record {
	t.Helper()
	tick := time.NewTicker(200 * time.Millisecond)
	defer tick.Stop()
	for {
		rec, err := w.store.Load(ctx, dedupe.Key{Operation: w.row.name, ID: key})
		if err == nil && endOf(rec) != "" && !rec.Undispatched() && w.empty(ctx, t, w.queue) {
			return rec
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			t.Fatalf("not settled: the record is %v, %q, troubled %v; %v",
				rec.State, rec.Reason, rec.NeedsAttention, context.Cause(ctx))
		}
	}
}

// arrived waits until no request is on its way to the provider any more.
func (w *world) arrived(ctx context.Context, t *testing.T) {
	t.Helper()
	if w.row.fault == 0 {
		return
	}
	client := psp.NewClient(w.provider, 10*time.Second, nil)
	tick := time.NewTicker(200 * time.Millisecond)
	defer tick.Stop()
	for {
		if n, err := client.OnTheirWay(ctx); err == nil && n == 0 {
			return
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			t.Fatalf("requests stay on their way: %v", context.Cause(ctx))
		}
	}
}

// endOf is "" while an operation has none.
func endOf(rec store.Record) ending {
	switch {
	case rec.State == store.StateCompleted:
		return completed
	case rec.State == store.StateFailed:
		return failed
	case rec.State == store.StateUnknown && rec.NeedsAttention&store.AttentionDeclined != 0:
		return undecided
	}
	return ""
}

func (w *world) empty(ctx context.Context, t *testing.T, queue string) bool {
	t.Helper()
	out, err := w.messages.GetQueueAttributes(ctx, &awssqs.GetQueueAttributesInput{
		QueueUrl: &queue, AttributeNames: []types.QueueAttributeName{types.QueueAttributeNameAll},
	})
	if err != nil {
		return false
	}
	for _, n := range []types.QueueAttributeName{
		types.QueueAttributeNameApproximateNumberOfMessages,
		types.QueueAttributeNameApproximateNumberOfMessagesNotVisible,
		types.QueueAttributeNameApproximateNumberOfMessagesDelayed,
	} {
		if v := out.Attributes[string(n)]; v != "" && v != "0" {
			return false
		}
	}
	return true
}

// compare looks at what really happened.
func (w *world) compare(ctx context.Context, t *testing.T, rec store.Record) {
	t.Helper()
	check := func(what string, got, want int) {
		if got != want {
			t.Errorf("%s: %d, want %d", what, got, want)
		}
	}
	if end := endOf(rec); end != w.row.end {
		t.Errorf("it ended %s, want %s", end, w.row.end)
	}
	if listed := rec.NeedsAttention != 0; listed != (w.row.end == undecided) {
		t.Errorf("the record is on the operators' list: %v", listed)
	}
	if dead := !w.empty(ctx, t, w.queue+"-dlq"); dead != (w.row.end != completed) {
		t.Errorf("there is a dead letter: %v", dead)
	}
	check("effects", w.effects(ctx, t), w.row.effect)
	check("attempts", rec.Attempt, w.row.runs)
	check("voided generations", rec.Generation, w.row.voids)
	sent, different := w.sent(ctx, t)
	check("messages", sent, w.row.sent)
	if different > 1 {
		t.Errorf("the messages have %d different keys, so that whoever gets them takes them for more than one",
			different)
	}
	if w.row.end == completed && !strings.Contains(w.result(ctx, t, rec), key) {
		t.Error("the stored result does not name the operation's key")
	}
}

// effects counts the charges in the provider's journal, which survives its kill, or the entries of the application's
// own.
func (w *world) effects(ctx context.Context, t *testing.T) int {
	t.Helper()
	if w.row.kind == "" {
		out, err := w.tables.Scan(ctx, &dynamodb.ScanInput{TableName: &w.own, ConsistentRead: aws.Bool(true)})
		if err != nil {
			t.Fatal(err)
		}
		return entries(t, out.Items)
	}
	books := w.books(ctx, t)
	w.stopProvider()
	p, err := psp.Open(psp.Config{Kind: w.row.kind, Journal: w.journal()})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = p.Close() }()
	noted := 0
	for _, paid := range p.Ledger() {
		if paid.Operation != key {
			t.Errorf("a payment for %q", paid.Operation)
		}
		if books[paid.Key] == key {
			noted++
		}
	}
	if ended := w.row.end == completed; ended != (noted > 0) || len(books) > 1 {
		t.Errorf("the application's own rows are %v, provider's key and operation's; want one of a payment: %v",
			books, ended)
	}
	return len(p.Ledger())
}

// books are the rows of the application's own table: the operation's key by the provider's.
func (w *world) books(ctx context.Context, t *testing.T) map[string]string {
	t.Helper()
	out, err := w.tables.Scan(ctx, &dynamodb.ScanInput{TableName: &w.own, ConsistentRead: aws.Bool(true)})
	if err != nil {
		t.Fatal(err)
	}
	rows := map[string]string{}
	for _, item := range out.Items {
		provider, _ := item["provider_key"].(*ddb.AttributeValueMemberS)
		own, _ := item["idempotency_key"].(*ddb.AttributeValueMemberS)
		if provider == nil || own == nil {
			t.Errorf("a row without both keys: %v", item)
			continue
		}
		rows[provider.Value] = own.Value
	}
	return rows
}

// sent counts outgoing messages and their different keys.
func (w *world) sent(ctx context.Context, t *testing.T) (all, different int) {
	t.Helper()
	keys := map[string]bool{}
	for {
		out, err := w.messages.ReceiveMessage(ctx, &awssqs.ReceiveMessageInput{
			QueueUrl: &w.replies, MaxNumberOfMessages: 10, WaitTimeSeconds: 1, MessageAttributeNames: []string{"All"},
		})
		if err != nil {
			t.Fatal(err)
		}
		if len(out.Messages) == 0 {
			return all, len(keys)
		}
		for _, m := range out.Messages {
			all++
			keys[aws.ToString(m.MessageAttributes["Idempotency-Key"].StringValue)] = true
		}
	}
}

func (w *world) result(ctx context.Context, t *testing.T, rec store.Record) string {
	t.Helper()
	l, err := dedupe.NewLedger(w.store, dedupe.Config{OnAbandoned: w.row.mode})
	if err != nil {
		t.Fatal(err)
	}
	res, err := l.Result(ctx, rec)
	if err != nil {
		t.Fatal(err)
	}
	return string(res.Body)
}
