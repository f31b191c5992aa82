package memstore_test

import (
	"context"
	"fmt"
	"log"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/memstore"
)

// This example inspects the stored records and deletes one to simulate its expiry.
func Example() {
	records := memstore.New()
	client, err := dedupe.NewClient(records, dedupe.Config{})
	if err != nil {
		log.Fatal(err)
	}
	key := dedupe.Key{Operation: "mail", ID: "welcome-ann"}
	deliver := func() {
		send := func(context.Context, *dedupe.Operation) (string, error) { return "sent", nil }
		reply, err := dedupe.Do(context.Background(), client, key, []byte(`{}`), dedupe.AtLeastOnce(), send)
		fmt.Println("duplicate:", reply.Skipped, err)
	}
	deliver()
	deliver()
	for rec := range records.All() {
		fmt.Println(rec.Key.ID, rec.State)
	}
	records.Delete(key)
	deliver()
	// Output:
	// duplicate: false <nil>
	// duplicate: true <nil>
	// welcome-ann completed
	// duplicate: false <nil>
}
