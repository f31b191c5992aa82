// Command payout runs payouts through crashes, timeouts, declines and unreliable webhooks. It needs only Go.
//
//	go run ./examples/payout         shows what happens to six payouts
//	go run ./examples/payout -json   runs 500 payouts with random faults
//
// Both end with one line of counts, and fail if a payout was paid twice or not at all.
// The application to copy is in the folder pay. The folder internal/demo simulates everything around it.
package main

import (
	"context"
	"flag"
	"log"
	"os"

	"github.com/claimonce/claimonce/examples/payout/internal/demo"
)

const randomPayouts = 500

func main() {
	countsOnly := flag.Bool("json", false, "run 500 payouts with random faults, and print only the counts")
	seed := flag.Uint64("seed", 1, "chooses the faults of -json")
	flag.Parse()
	var err error
	if *countsOnly {
		err = demo.RunRandom(context.Background(), randomPayouts, *seed, os.Stdout)
	} else {
		err = demo.RunExamples(context.Background(), os.Stdout)
	}
	if err != nil {
		log.Fatal(err)
	}
}
