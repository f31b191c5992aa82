// Command payout plays payouts through crashes, timeouts and declines. It needs only Go.
//
//	go run ./examples/payout         tells the stories of six payouts
//	go run ./examples/payout -json   plays 500 random payouts
//
// Both end with one line of counts, and fail if an effect was repeated or lost.
// The code to copy is in the folder pay. The files here play the queues, the providers and the person on call.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"os"
)

func main() {
	counts := flag.Bool("json", false, "play 500 random payouts, and print only the counts")
	seed := flag.Uint64("seed", 1, "chooses the faults of -json")
	flag.Parse()
	if err := run(context.Background(), *counts, *seed, os.Stdout); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, counts bool, seed uint64, out io.Writer) error {
	scripts, story := stories(), out
	if counts {
		scripts, story = randomScripts(500, seed), io.Discard
	}
	r, err := play(ctx, scripts, story)
	if err != nil {
		return err
	}
	return errors.Join(json.NewEncoder(out).Encode(r), r.verdict())
}

func randomScripts(n int, seed uint64) (scripts []script) {
	r := rand.New(rand.NewPCG(seed, 0))
	for i := range n {
		scripts = append(scripts, randomScript(fmt.Sprintf("payout-%d", i+1), r))
	}
	return scripts
}
