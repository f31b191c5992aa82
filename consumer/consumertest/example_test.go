package consumertest_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
)

func Example() {
	type Email struct{ To string }
	cfg := consumer.Config{ // In a real test, use your program's config.
		Operation: "welcome-mail",
		Recovery:  dedupe.AtLeastOnce(),
		Handler: consumer.Job(func(_ context.Context, e Email) error {
			if e.To == "" {
				return dedupe.Permanent(errors.New("no address"))
			}
			fmt.Println("mail to", e.To)
			return nil
		}),
	}

	w := consumertest.New(t)
	m := consumertest.Message("user-1", Email{To: "ann@example.com"})
	fmt.Println(w.Run(cfg, m, m))

	fmt.Println(w.Run(cfg, consumertest.Message("user-2", Email{})))
	fmt.Println(w.Outcomes[0].Reason, w.Outcomes[0].Err)
	// Output:
	// mail to ann@example.com
	// completed
	// dead-lettered
	// permanent no address
}

// In a consumer with routes, each message's type selects its handler.
func ExampleMessageOfType() {
	route := func(operation string) consumer.Route {
		handler := consumer.Job(func(context.Context, struct{}) error {
			fmt.Println("running", operation)
			return nil
		})
		return consumer.Route{Operation: operation, Handler: handler, Recovery: dedupe.AtLeastOnce()}
	}
	cfg := consumer.Config{Routes: []consumer.Route{route("welcome-mail"), route("reminder")}}

	fmt.Println(consumertest.New(t).Run(cfg, consumertest.MessageOfType("reminder", "user-1", `{}`)))
	// Output:
	// running reminder
	// completed
}

func ExampleEveryCrash() {
	_ = func(t *testing.T) { // func TestPayout(t *testing.T)
		consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
			bank := &fakeBank{}
			end := w.Run(config(bank), consumertest.Message("p-1", Payout{Amount: "12.00"}))
			if end != consumertest.Completed || bank.Holds != 1 || bank.Transfers != 1 {
				t.Errorf("%s with %d holds and %d transfers", end, bank.Holds, bank.Transfers)
			}
		})
	}
}

// t stands in for your test's *testing.T, which is not available in an example.
var t exampleT

type exampleT struct{ testing.TB }

func (exampleT) Helper()                  {}
func (exampleT) Logf(string, ...any)      {}
func (exampleT) Output() io.Writer        { return io.Discard }
func (exampleT) Context() context.Context { return context.Background() }
