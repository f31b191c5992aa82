package fingerprint_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/fingerprint"
	"github.com/claimonce/claimonce/store/memstore"
)

// A retry with a new sent_at timestamp still counts as the same request, but one with a different amount does not.
func Example() {
	rules := fingerprint.Config{Volatile: []string{"/sent_at"}}
	client, err := dedupe.NewClient(memstore.New(), dedupe.Config{Fingerprint: rules})
	if err != nil {
		log.Fatal(err)
	}
	book := func(context.Context, *dedupe.Operation) (string, error) { return "booked", nil }
	key := dedupe.Key{Operation: "book", ID: "order-17"}
	for _, request := range []string{
		`{"cents":4200,"sent_at":"09:00"}`,
		`{"sent_at":"09:05","cents":4200}`,
		`{"cents":9900,"sent_at":"09:10"}`,
	} {
		reply, err := dedupe.Do(context.Background(), client, key, []byte(request), dedupe.AtLeastOnce(), book)
		fmt.Printf("duplicate=%t reused=%t\n", reply.Skipped, errors.Is(err, dedupe.ErrKeyReuse))
	}
	// Output:
	// duplicate=false reused=false
	// duplicate=true reused=false
	// duplicate=false reused=true
}
