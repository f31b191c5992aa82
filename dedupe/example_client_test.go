package dedupe_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/store/memstore"
)

// This example creates a client, runs an operation, and reads back its status.
func ExampleNewClient() {
	client, err := dedupe.NewClient(memstore.New(), dedupe.Config{})
	if err != nil {
		log.Fatal(err)
	}
	ctx := context.Background()
	key := dedupe.Key{Operation: "invoice", ID: "2026/17"}
	fmt.Println("valid:", key.Validate() == nil)

	issue := func(_ context.Context, op *dedupe.Operation) (string, error) {
		return fmt.Sprintf("invoice %s, attempt %d", op.Key().ID, op.Attempt()), nil
	}
	if _, err := dedupe.Do(ctx, client, key, []byte(`{}`), dedupe.AtLeastOnce(), issue); err != nil {
		log.Fatal(err)
	}

	status, err := dedupe.StatusOf[string](ctx, client, key)
	fmt.Println(status.State, status.Value, err)
	// Output:
	// valid: true
	// completed invoice 2026/17, attempt 1 <nil>
}

// After a plain error, the side effect may or may not have happened. AtLeastOnce runs the handler again, whereas
// AtMostOnce waits for an operator.
func ExampleRecovery() {
	client, err := dedupe.NewClient(memstore.New(), dedupe.Config{})
	if err != nil {
		log.Fatal(err)
	}
	sendTwice := func(id string, recovery dedupe.Recovery) {
		runs := 0
		send := func(context.Context, *dedupe.Operation) (string, error) {
			runs++
			return "", errors.New("the mail server did not respond")
		}
		key := dedupe.Key{Operation: "mail", ID: id}
		for range 2 {
			_, err = dedupe.Do(context.Background(), client, key, []byte(`{}`), recovery, send)
		}
		fmt.Printf("%s: runs=%d unknown=%t\n", id, runs, errors.Is(err, dedupe.ErrOutcomeUnknown))
	}
	sendTwice("newsletter", dedupe.AtLeastOnce())
	sendTwice("voucher", dedupe.AtMostOnce())
	// Output:
	// newsletter: runs=2 unknown=false
	// voucher: runs=1 unknown=true
}

// A downstream system that tracks the highest fencing token it has seen can reject writes from a worker that has lost
// its lease.
func ExampleOperation_Fence() {
	client, err := dedupe.NewClient(memstore.New(), dedupe.Config{})
	if err != nil {
		log.Fatal(err)
	}
	var highest int64
	write := func(_ context.Context, op *dedupe.Operation) (string, error) {
		fmt.Printf("attempt %d has the highest fence: %t\n", op.Attempt(), op.Fence() > highest)
		highest = op.Fence()
		return "", errors.New("the disk is full")
	}
	key := dedupe.Key{Operation: "export", ID: "report-17"}
	for range 2 {
		_, _ = dedupe.Do(context.Background(), client, key, []byte(`{}`), dedupe.AtLeastOnce(), write)
	}
	// Output:
	// attempt 1 has the highest fence: true
	// attempt 2 has the highest fence: true
}

// One observer prints each transition, and another counts duplicates.
func ExampleObservers() {
	show := func(_ context.Context, t dedupe.Transition) { fmt.Println(t.Event, t.Outcome, t.To) }
	duplicates := 0
	count := func(_ context.Context, t dedupe.Transition) {
		if t.Outcome == outcome.Skipped {
			duplicates++
		}
	}
	client, err := dedupe.NewClient(memstore.New(), dedupe.Config{Observe: dedupe.Observers(show, count)})
	if err != nil {
		log.Fatal(err)
	}
	send := func(context.Context, *dedupe.Operation) (string, error) { return "sent", nil }
	key := dedupe.Key{Operation: "mail", ID: "welcome-ann"}
	for range 2 {
		_, _ = dedupe.Do(context.Background(), client, key, []byte(`{}`), dedupe.AtLeastOnce(), send)
	}
	fmt.Println("duplicates:", duplicates)
	// Output:
	// claim claimed in_progress
	// complete applied completed
	// claim skipped completed
	// duplicates: 1
}

// A custom receive loop passes each message's metadata as options, and uses the reply to decide what to do with the
// message.
func ExampleOption() {
	client, err := dedupe.NewClient(memstore.New(), dedupe.Config{})
	if err != nil {
		log.Fatal(err)
	}
	ship := func(context.Context, *dedupe.Operation) (string, error) { return "shipped", nil }
	handle := func(order string, created time.Time) {
		key := dedupe.Key{Operation: "ship", ID: order}
		reply, err := dedupe.Do(context.Background(), client, key, []byte(`{}`), dedupe.AtLeastOnce(), ship,
			dedupe.MessageID("message-of-"+order),
			dedupe.CreatedAt(created),
			dedupe.Labels(map[string]string{"customer": "ann"}),
			dedupe.Wait(time.Second))
		switch reply.Action {
		case dedupe.ActionAck:
			fmt.Println(order, "is deleted:", reply.Value)
		case dedupe.ActionDeadLetter:
			fmt.Println(order, "is a dead letter; too old:", errors.Is(err, dedupe.ErrOlderThanWindow))
		case dedupe.ActionRetry:
			fmt.Println(order, "returns after", reply.RetryAfter)
		}
	}
	handle("order-17", time.Now())
	handle("order-3", time.Now().AddDate(-1, 0, 0)) // The record of any earlier run would have expired by now.
	// Output:
	// order-17 is deleted: shipped
	// order-3 is a dead letter; too old: true
}
