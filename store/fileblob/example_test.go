package fileblob_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/store/fileblob"
	"github.com/claimonce/claimonce/store/memory"
)

// A result that is too large for its record goes to a file. A duplicate still gets all of it.
func Example() {
	dir, err := os.MkdirTemp("", "results")
	if err != nil {
		panic(err)
	}
	defer func() { _ = os.RemoveAll(dir) }()
	blobs, err := fileblob.Open(dir, fileblob.Config{})
	if err != nil {
		panic(err)
	}
	keeper, err := results.New(results.Config{Blobs: blobs})
	if err != nil {
		panic(err)
	}
	ledger, err := dedupe.NewLedger(memory.New(), dedupe.Config{OnAbandoned: dedupe.Rerun, Results: keeper})
	if err != nil {
		panic(err)
	}

	export := func(context.Context, *dedupe.Operation) ([]byte, error) {
		archive := make([]byte, 1_000_000)
		_, err := rand.Read(archive) // Random bytes cannot be compressed to fit.
		return archive, err
	}
	for range 2 {
		reply, err := dedupe.Do(context.Background(), ledger, dedupe.Key{Operation: "export", ID: "may"}, nil, export)
		fmt.Println(len(reply.Value), reply.Replayed, err)
	}
	// Output:
	// 1000000 false <nil>
	// 1000000 true <nil>
}
