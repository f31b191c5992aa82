// Command shop runs refunds, mails and invoices from one queue. It needs only Go.
//
//	go run ./examples/shop         tells what happens
//	go run ./examples/shop -json   prints only the last line
//
// It plays 300 jobs through an outage of the bank, a crash, and a type of job that no worker knows yet.
// It ends with one line of counts, and fails if an effect was repeated, lost or late.
//
// The code to copy is in worker.go. The other files play the queue, the providers and the faults.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"io"
	"log"
	"os"

	"github.com/claimonce/claimonce/consumer"
)

func main() {
	onlyCounts := flag.Bool("json", false, "print only the counts")
	flag.Parse()
	if err := run(context.Background(), *onlyCounts, os.Stdout); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, onlyCounts bool, out io.Writer) error {
	story := out
	if onlyCounts {
		story = io.Discard
	}
	r, err := play(ctx, story, func(*consumer.Config) {})
	if err != nil {
		return err
	}
	return errors.Join(json.NewEncoder(out).Encode(r), r.verdict())
}

// A report compares the jobs with what the providers have really done.
type report struct {
	Jobs          int `json:"jobs"`
	DoubleEffects int `json:"double_effects"`
	Lost          int `json:"lost"`
	// LateMails were ordered during the bank's outage, and were still unsent at its end.
	LateMails int `json:"late_mails"`
	// UnknownTypeKept says that the jobs of the new type stayed in the queue until a worker knew them.
	UnknownTypeKept bool `json:"unknown_type_kept"`
}

func (r report) verdict() error {
	if r != (report{Jobs: r.Jobs, UnknownTypeKept: true}) {
		return errors.New("a job was repeated, lost or late")
	}
	return nil
}
