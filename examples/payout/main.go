// Command payout demonstrates payouts that survive crashes, timeouts, declines and unreliable webhooks. It requires
// only Go to run.
//
//	go run ./examples/payout         shows what happens to six payouts
//	go run ./examples/payout -json   runs 500 payouts with random faults
//
// Both modes finish by printing a summary line, and fail if any payout was paid twice or not at all. The application to
// copy is in the pay directory; internal/demo simulates its environment.
package main

import (
	"context"
	"errors"
	"flag"
	"io"
	"log"
	"os"

	"github.com/claimonce/claimonce/examples/payout/internal/demo"
)

func main() {
	if err := run(context.Background(), os.Args[1:], os.Stdout); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, args []string, out io.Writer) error {
	flags := flag.NewFlagSet("payout", flag.ExitOnError)
	countsOnly := flags.Bool("json", false, "run payouts with random faults, and print only the counts")
	payouts := flags.Int("payouts", 500, "number of payouts to run with -json")
	seed := flags.Uint64("seed", 1, "random seed for the faults injected with -json")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if *payouts < 1 {
		return errors.New("-payouts must be at least 1")
	}
	if *countsOnly {
		return demo.RunRandom(ctx, *payouts, *seed, out)
	}
	return demo.RunExamples(ctx, out)
}
