package dedupe_test

import (
	"context"
	"errors"
	"fmt"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/memstore"
)

// Do works without a queue. The operation takes effect once per key, no matter how many times Do is called.
func ExampleDo() {
	client, err := dedupe.NewClient(memstore.New(), dedupe.Config{})
	if err != nil {
		fmt.Println(err)
		return
	}
	key := dedupe.Key{Tenant: "acme", Operation: "payout", ID: "order-4711"}
	pay := func(ctx context.Context, op *dedupe.Operation) (string, error) {
		return dedupe.Step(ctx, op, "transfer", func(context.Context, string) (string, error) {
			fmt.Println("paying")
			return "po_1", nil
		})
	}
	for _, amount := range []int{42, 42, 43} {
		request := fmt.Appendf(nil, `{"amount":%d}`, amount)
		reply, err := dedupe.Do(context.Background(), client, key, request, dedupe.AtMostOnce(), pay)
		fmt.Println(amount, reply.Value, errors.Is(err, dedupe.ErrKeyReuse))
	}
	// Output:
	// paying
	// 42 po_1 false
	// 42 po_1 false
	// 43  true
}

// The bank is down on the first attempt and declines the transfer on the second. The funds are reserved at a wallet
// service only once, and are released after the decline.
func ExampleStep() {
	client, err := dedupe.NewClient(memstore.New(), dedupe.Config{})
	if err != nil {
		fmt.Println(err)
		return
	}
	call := func(name string, response error) func(context.Context, string) (string, error) {
		return func(context.Context, string) (string, error) {
			fmt.Println(name, response)
			return name + "_1", response
		}
	}
	for _, bank := range []error{dedupe.Unavailable(errors.New("down")), dedupe.Permanent(errors.New("no account"))} {
		payout := func(ctx context.Context, op *dedupe.Operation) (string, error) {
			if _, err := dedupe.Step(ctx, op, "reserve", call("reserve", nil)); err != nil {
				return "", err
			}
			id, err := dedupe.Step(ctx, op, "transfer", call("transfer", bank))
			if errors.Is(err, dedupe.ErrDeclined) {
				return dedupe.Step(ctx, op, "release", call("release", nil))
			}
			return id, err
		}
		key := dedupe.Key{Operation: "payout", ID: "p-1"}
		reply, _ := dedupe.Do(context.Background(), client, key, []byte(`{}`), dedupe.AtMostOnce(), payout)
		fmt.Println("done:", reply.Action == dedupe.ActionAck)
	}
	// Output:
	// reserve <nil>
	// transfer down
	// done: false
	// transfer no account
	// release <nil>
	// done: true
}
