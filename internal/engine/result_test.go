package engine_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
)

// A result that is too large to store is reported once.
func TestOmittedResultsAreLogged(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		cfg  dedupe.Config
		body string
		want string
	}{
		"too large, no blob store": {dedupe.Config{MaxResultBytes: 100}, incompressible(1000), "level=WARN"},
		"blob store panics": {
			dedupe.Config{MaxResultBytes: 100, Results: newResultStorage(t, results.Config{Blobs: panicking{}})},
			incompressible(1000), "level=ERROR",
		},
		"rejected by the store": {dedupe.Config{}, incompressible(1000), "level=WARN"},
		"small enough to store": {dedupe.Config{MaxResultBytes: 100}, "small", ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var said bytes.Buffer
			c.cfg.Logger = slog.New(slog.NewTextHandler(&said, nil))
			completing(t, newClient(t, cappedStore{&faultyStore{MapStore: newMapStore()}}, dedupe.AtLeastOnce(), c.cfg),
				dedupe.Result{Body: []byte(c.body)})
			got := strings.Count(said.String(), "left out")
			if got != min(len(c.want), 1) || !strings.Contains(said.String(), c.want) {
				t.Errorf("logged %q, want one line with %q", said.String(), c.want)
			}
		})
	}
}

// A record with a nonzero VoidGeneration never expires, so its blob must not expire either. No blob is stored for a
// handler that fails.
func TestBlobLivesAsLongAsItsRecord(t *testing.T) {
	t.Parallel()
	b, mapStore := newBlobs(), newMapStore()
	client := newClient(t, mapStore, dedupe.AtLeastOnce(), dedupe.Config{
		MaxResultBytes: 100, Results: newResultStorage(t, results.Config{Blobs: b}),
	})
	dedupetest.RunHandler(t.Context(), claim(t, client, bodyA).Operation,
		func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
			return dedupe.Result{Body: random(1000)}, errors.New("boom")
		})
	if b.Puts != 0 {
		t.Error("the result of a failed handler was written to the blob store")
	}
	raised := mapStore.Get(key)
	raised.Downstream.VoidGeneration, raised.ExpiresAt = 1, time.Time{}
	mapStore.Put(raised)
	rec := completing(t, client, dedupe.Result{Body: random(1000)})
	if expires := b.Expires[rec.Result.Blob]; !expires.IsZero() || !rec.ExpiresAt.IsZero() {
		t.Errorf("the blob expires at %v and the record at %v; want neither to expire", expires, rec.ExpiresAt)
	}
}

// When a reconciler stores a large result, it must not overwrite the owner's blob, because the owner's completion may
// still arrive.
func TestOwnerAndReconcilerUseSeparateBlobs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b, ln := newBlobs(), &faultyStore{MapStore: newMapStore()}
		client := newClient(t, ln, dedupe.AtMostOnce(), dedupe.Config{
			MaxResultBytes: 100, Results: newResultStorage(t, results.Config{Blobs: b}),
		})
		op := claim(t, client, bodyA).Operation
		ln.SetPersistentFault(loseRequest)
		done := runAsync(t.Context(), engine.WrapOpaque[dedupe.Operation](op), dedupe.Result{Body: random(1000)}, nil)
		time.Sleep(2 * time.Minute)
		other := newClient(t, ln.MapStore, dedupe.AtMostOnce(), dedupe.Config{
			MaxResultBytes: 100, Results: newResultStorage(t, results.Config{Blobs: b}),
		})
		c, err := engine.BeginReconcile(t.Context(), dedupetest.EngineOf(other), key, engine.ReconcileOptions{})
		if err != nil {
			t.Fatal(err)
		}
		resolution := random(1000)
		rec, err := c.Resolve(t.Context(), rules.Resolve{
			To: store.StateCompleted, Result: &dedupe.Result{Body: resolution}, Reason: "found", Operator: "ann",
		})
		if err != nil || rec.Result.Blob == "" ||
			!bytes.Equal(replayedResult(t, other, rec).Body, resolution) || len(b.Data) != 2 {
			t.Errorf("got error %v, result %+v and %d blobs; want a separate blob", err, rec.Result, len(b.Data))
		}
		ln.SetPersistentFault(noFault)
		<-done
	})
}
