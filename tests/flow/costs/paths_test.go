package costs_test

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// A path is a code path and its expected cost. Only run is measured; before is optional setup.
type path struct {
	name        string
	before, run func(h *harness)
	want        cost
}

var errDeclined = errors.New("declined")

func all() []path {
	return slices.Concat(paths(), calls(), steps(), storagePaths(), recovery(), readFirst(), audited())
}

func paths() []path {
	return []path{
		{"operation with a small result: claim, completion", nil, runs(small), cost{requests: 2, write: 2}},
		{"the same with one step", nil, runs(inSteps(1)), cost{requests: 3, write: 3}},
		{"duplicate after completion", runs(small), runs(small), cost{requests: 1, write: 1}},
		{"operation, and one duplicate while it runs", nil, func(h *harness) {
			h.inProgress()
		}, cost{requests: 3, write: 3}},
		{"reused key", runs(small), func(h *harness) { _ = h.do(2, small) }, cost{requests: 1, write: 1}},
		{"permanent failure: claim, failure", nil, runs(declined), cost{requests: 2, write: 2}},
		{"duplicate after failure", runs(declined), runs(declined), cost{requests: 1, write: 1}},
		{"failed attempt: claim, release", nil, runs(unreached), cost{requests: 2, write: 2}},
		{
			"attempt after a release: claim in two requests, completion",
			runs(unreached), runs(small),
			cost{requests: 3, write: 3},
		},
		{
			"first unavailable error in an outage: claim, release, index entry",
			nil, runs(unavailable),
			cost{requests: 2, write: 3, index: 1},
		},
		{"each further unavailable error", runs(unavailable), runs(unavailable), cost{requests: 3, write: 3}},
		{
			"success after unavailable errors: claim in two requests, completion, index entry removed",
			runs(unavailable), runs(small),
			cost{requests: 3, write: 4, index: 1},
		},
		{
			"outcome unknown: claim, step, outcome, index entry",
			nil, runs(lost),
			cost{requests: 3, write: 4, index: 1},
		},
		{
			"operation with three messages to a standard queue", nil,
			func(h *harness) { _ = h.do(1, sends(h.standard), fromQueue) },
			cost{requests: 3, write: 4, sqs: 1},
		},
		{
			"the same if no queue message requested it, so that it is indexed for a relay", nil,
			func(h *harness) { _ = h.do(1, sends(h.standard)) },
			cost{requests: 3, write: 7, index: 2, sqs: 1},
		},
		{
			"operation with three messages to one FIFO message group", nil,
			func(h *harness) { _ = h.do(1, sends(h.fifo), fromQueue) },
			cost{requests: 3, write: 5, sqs: 3},
		},
		{"operation with a result of 10 KiB", nil, runs(large), cost{requests: 2, write: 12}},
		{"duplicate of that operation, reading its result", runs(large), runs(large), cost{requests: 1, write: 11}},
		{
			"operation with a result of 10 KiB that sends a message", nil,
			func(h *harness) { _ = h.do(1, largeAndSends(h.standard), fromQueue) },
			cost{requests: 3, write: 23, sqs: 1},
		},
	}
}

// fromQueue makes Do act like a worker, which leaves unsent outbox messages to a redelivery.
var fromQueue = dedupe.MessageID("m-1")

func runs(fn handler) func(*harness) { return func(h *harness) { _ = h.do(1, fn) } }

func small(context.Context, *dedupe.Operation) (string, error) { return "re_1", nil }

func declined(context.Context, *dedupe.Operation) (string, error) {
	return "", dedupe.Permanent(errDeclined)
}

func unreached(context.Context, *dedupe.Operation) (string, error) {
	return "", dedupe.NotCommitted(errDeclined)
}

func unavailable(context.Context, *dedupe.Operation) (string, error) {
	return "", dedupe.Unavailable(errDeclined)
}

func lost(ctx context.Context, op *dedupe.Operation) (string, error) {
	return dedupe.Step(ctx, op, "charge", func(context.Context, string) (string, error) { return "", errDeclined })
}

// inProgress delivers a duplicate while the first attempt is still running.
func (h *harness) inProgress() {
	_ = h.do(1, func(context.Context, *dedupe.Operation) (string, error) {
		_ = h.do(1, small)
		return "re_1", nil
	})
}

func sends(to string) handler {
	return func(ctx context.Context, op *dedupe.Operation) (string, error) {
		for range 3 {
			if err := outbox.Send(ctx, op,
				dedupe.OutboxMessage{To: to, Group: "g", Body: []byte(`"paid"`)}); err != nil {
				return "", err
			}
		}
		return "re_1", nil
	}
}

// large returns a 10 KiB result. It is stored uncompressed, because the size of gzip's output depends on the Go
// version.
func large(context.Context, *dedupe.Operation) (string, error) {
	return strings.Repeat("x", 10<<10), nil
}

func largeAndSends(to string) handler {
	return func(ctx context.Context, op *dedupe.Operation) (string, error) {
		result, _ := large(ctx, op)
		return result, outbox.Send(ctx, op, dedupe.OutboxMessage{To: to, Body: []byte(`"paid"`)})
	}
}

func incompressible(n int) string {
	g := rand.NewChaCha8([32]byte{1})
	b := make([]byte, n)
	_, _ = g.Read(b)
	return base64.StdEncoding.EncodeToString(b)
}

// recovery returns the paths that involve lease renewal, expiry, a crash or reconciliation.
func recovery() []path {
	return []path{
		{"operation that takes 25 s: claim, renewal, completion", nil, runs(slow), cost{requests: 3, write: 3}},
		{
			"key whose record has expired: claim, completion",
			func(h *harness) { _ = h.do(1, small); time.Sleep(30 * 24 * time.Hour) },
			runs(small),
			cost{requests: 2, write: 2},
		},
		{
			"takeover after a crash: claim in two requests, completion",
			crashAfterClaim, runs(small),
			cost{requests: 3, write: 3},
		},
		{
			"reconciler: no records that need attention and no unsent messages", runs(small),
			looksUp(undecided),
			cost{requests: 32, read: 16},
		},
		{
			"the same with one record, still unknown", lostLongAgo,
			looksUp(undecided),
			cost{requests: 35, write: 1, read: 18},
		},
		{
			"the same, a `Call` that is found and completed", callLostLongAgo, looksUp(found),
			cost{requests: 36, write: 3, read: 18, index: 1},
		},
		{
			"the same, a step that is found, so its handler can continue", lostLongAgo, looksUp(found),
			cost{requests: 36, write: 4, read: 18, index: 2},
		},
		{
			"the same, not found, for each search within `MaxSearchLag`", lostLongAgo, looksUp(notFound),
			cost{requests: 36, write: 2, read: 18},
		},
		{
			"the same, not found after that", func(h *harness) { lostLongAgo(h); time.Sleep(time.Hour) },
			looksUp(notFound),
			cost{requests: 36, write: 4, read: 18, index: 2},
		},
	}
}

func slow(context.Context, *dedupe.Operation) (string, error) {
	time.Sleep(25 * time.Second)
	return "re_1", nil
}

// crashAfterClaim simulates a crashed worker by claiming the key and letting the lease expire.
func crashAfterClaim(h *harness) {
	key := dedupe.Key{Tenant: "acme", Operation: "refund", ID: "01JH0000000000000000000000"}
	eng := dedupetest.EngineOf(dedupetest.NewClient(h.t, h.store, h.recovery,
		dedupe.Config{ReconcileGroup: sourceName}))
	req, err := eng.NewClaimRequest(key, []byte(`{"amount":1}`))
	if err == nil {
		_, err = eng.Claim(h.t.Context(), req)
	}
	if err != nil {
		h.t.Fatal(err)
	}
	time.Sleep(2 * time.Minute)
}

func lostLongAgo(h *harness) {
	_ = h.do(1, lost)
	time.Sleep(10 * time.Minute)
}

// lookup returns a recovery that uses find to look up the step "charge", including its iterations, and the Call
// "refund".
func lookup(find reconcile.LookupFunc) dedupe.Recovery {
	return reconcile.Lookup(time.Minute, reconcile.Step("charge", find), reconcile.Step("refund", find))
}

func undecided(context.Context, reconcile.Query) (string, bool, error) {
	return "", false, errors.New("not booked yet")
}

func found(context.Context, reconcile.Query) (string, bool, error) { return providerID, true, nil }

func notFound(context.Context, reconcile.Query) (string, bool, error) { return "", false, nil }

// looksUp returns a function that runs one reconciler pass over the attention list, without a table scan.
func looksUp(find reconcile.LookupFunc) func(*harness) {
	return func(h *harness) {
		cfg := reconcile.Config{ScanInterval: reconcile.NeverScan}
		reconciler, err := reconcile.New(h.client, "refund", lookup(find), cfg)
		if err == nil {
			err = reconciler.RunOnce(h.t.Context())
		}
		if err != nil {
			h.t.Error(err)
		}
	}
}

// providerID has the same length as a Stripe refund ID.
const providerID = "re_1Nispe2eZvKYlo2Cd31jOCgZ"

// steps returns the paths for operations that have steps and labels of the maximum total size.
func steps() []path {
	sameKey := func(h *harness) { labeled(h); h.recovery = dedupe.SameKey(24 * time.Hour) }
	return []path{
		{"one step under `SameKey`, with 256 bytes of labels", sameKey, runs(inSteps(1)), cost{requests: 3, write: 3}},
		{"the same with two steps", sameKey, runs(inSteps(2)), cost{requests: 4, write: 4}},
		{"the same with five steps, over 1 KiB", sameKey, runs(inSteps(5)), cost{requests: 7, write: 9}},
		{
			"the same with ten steps", sameKey, runs(inSteps(10)),
			cost{requests: 12, write: 19},
		},
		{"one step under `Lookup`, with 256 bytes of labels", labeled, runs(inSteps(1)), cost{requests: 3, write: 3}},
		{"the same with two steps", labeled, runs(inSteps(2)), cost{requests: 4, write: 4}},
		{"the same with five steps, over 1 KiB", labeled, runs(inSteps(5)), cost{requests: 7, write: 9}},
		{
			"the same with ten steps", labeled, runs(inSteps(10)),
			cost{requests: 12, write: 19},
		},
	}
}

// labeled gives operations four labels of 64 bytes each.
func labeled(h *harness) {
	h.labels = map[string]string{}
	for _, name := range []string{"account", "amount", "customer", "note"} {
		h.labels[name] = strings.Repeat("x", 64-len(name))
	}
}

// inSteps returns a handler with n steps, which all succeed.
func inSteps(n int) handler {
	pay := func(context.Context, string) (string, error) { return providerID, nil }
	return func(ctx context.Context, op *dedupe.Operation) (id string, err error) {
		for i := 0; i < n && err == nil; i++ {
			id, err = dedupe.Step(ctx, op, fmt.Sprintf("charge/%c", 'a'+i), pay)
		}
		return id, err
	}
}

// calls returns the paths for messages whose handler is a consumer.Call.
func calls() []path {
	paid := delivers(refundBody, 0, "")
	withLookup := func(h *harness) { h.withCall(reconcile.Lookup(time.Minute, undecided), nil) }
	sameKey := func(h *harness) { h.withCall(dedupe.SameKey(24*time.Hour), nil) }
	return []path{
		{"a `Call` under `SameKey`: claim, completion", sameKey, paid, cost{requests: 2, write: 2}},
		{"a `Call` under `Lookup`: claim, completion", withLookup, paid, cost{requests: 2, write: 2}},
		{
			"message older than the window, without a record: read",
			withLookup, delivers(refundBody, tooOld, deadletter.OlderThanWindow),
			cost{requests: 1, read: 1},
		},
		{
			"the same, but a duplicate after completion: read",
			func(h *harness) { withLookup(h); paid(h) }, delivers(refundBody, tooOld, ""),
			cost{requests: 1, read: 1},
		},
		{
			"malformed message that has a key: read",
			withLookup, delivers("no JSON", 0, deadletter.MalformedBody),
			cost{requests: 1, read: 1},
		},
	}
}

const (
	refundBody = `{"amount":1}`
	tooOld     = 30 * 24 * time.Hour
)

// callLostLongAgo runs a Call whose provider request times out, then waits until a lookup is due.
func callLostLongAgo(h *harness) {
	h.withCall(reconcile.Lookup(time.Minute, undecided), context.DeadlineExceeded)
	h.deliver(refundBody, 0)
	time.Sleep(10 * time.Minute)
}

// withCall sets up a consumer on the harness's standard queue. Its provider call returns failure, or succeeds if
// failure is nil.
func (h *harness) withCall(recovery dedupe.Recovery, failure error) {
	h.t.Helper()
	quiet := slog.New(slog.DiscardHandler)
	source, err := sqs.New(h.queues, h.standard, sqs.Config{DeadLetterURL: h.makeQueue("dead", nil), Logger: quiet})
	h.must(err)
	h.t.Cleanup(func() { _ = source.Close(context.Background()) })
	refund := func(context.Context, string, struct{ Amount int }) (string, error) { return providerID, failure }
	h.source = source
	h.consumer, err = consumer.New(consumer.Config{
		Operation: "refund", Source: source, Store: h.store, Handler: consumer.Call(refund), Recovery: recovery,
		Logger: quiet,
	})
	h.must(err)
	h.client = h.consumer.Dedupe()
	// The first batch triggers the startup checks. Run them now so that they don't count toward a message's cost.
	_, err = h.consumer.HandleBatch(h.t.Context(), nil)
	h.must(err)
}

// delivers returns a function that delivers one message and checks that it is dead-lettered with the given reason, or
// acked if reason is empty.
func delivers(body string, age time.Duration, reason string) func(*harness) {
	return func(h *harness) {
		e := h.deliver(body, age)
		if acked := e.Disposition == queue.Acked; e.Reason != reason || acked != (reason == "") {
			h.t.Errorf("got %v with reason %q and error %v, want reason %q", e.Disposition, e.Reason, e.Err, reason)
		}
	}
}

// deliver sends a message and has the consumer handle it.
func (h *harness) deliver(body string, age time.Duration) consumer.Event {
	h.t.Helper()
	attribute := func(s string) types.MessageAttributeValue {
		return types.MessageAttributeValue{DataType: aws.String("String"), StringValue: &s}
	}
	_, err := h.queues.SendMessage(h.t.Context(), &awssqs.SendMessageInput{
		QueueUrl: &h.standard, MessageBody: &body,
		MessageAttributes: map[string]types.MessageAttributeValue{
			queue.DefaultKeyAttribute:       attribute("01JH0000000000000000000000"),
			queue.DefaultCreatedAtAttribute: attribute(time.Now().Add(-age).Format(time.RFC3339)),
		},
	})
	h.must(err)
	messages, err := h.source.Receive(h.t.Context(), 1)
	h.must(err)
	batch, err := h.consumer.HandleBatch(h.t.Context(), messages)
	h.must(err)
	return batch.Events[0]
}

func (h *harness) must(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}
