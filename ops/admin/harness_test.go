package admin_test

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler))
	m.Run()
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// clientWithFailures returns a dedupe client with a failed record for each key. It takes the failure time as a
// parameter because examples cannot use a fake clock.
func clientWithFailures(keys []dedupe.Key, at time.Time) *dedupe.Client {
	records := memstore.New()
	for _, key := range keys {
		must(records.CompareAndSwap(context.Background(), key, store.Precondition{}, store.Record{
			Schema: store.SchemaVersion, Key: key, Revision: "first", Fingerprint: "request", State: store.StateFailed,
			Lease: store.Lease{ClaimedAt: at}, CreatedAt: at, EndedAt: at,
		}))
	}
	return must(dedupe.NewClient(records, dedupe.Config{}))
}
