// Package edgetest drives an HTTP edge in tests. It lets a store in any module check the edge's answers.
package edgetest

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	edge "github.com/claimonce/claimonce/adapters/http"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
)

const clients = 64

// The usual request body, and the usual response body.
const (
	Payment = `{"cents":4200,"card":"visa"}`
	Receipt = `{"id":"ch_1"}`
)

// ErrDown is a failure whose text no client may see.
var ErrDown = errors.New("down, with a secret")

// A Rig is an edge with a tenant of its own. It is also the edge's store and sender, so that tests can break them.
type Rig struct {
	store.Store

	T        *testing.T
	Edge     *edge.Edge
	Tenant   string
	Recovery dedupe.Recovery // of the routes that Once makes
	URL      string
	Client   *http.Client
	Log      bytes.Buffer

	Runs, Sent            atomic.Int32
	StoreDown, SenderDown atomic.Bool
}

// New builds an edge on the store.
func New(t *testing.T, store store.Store, edits ...func(*edge.Config)) *Rig {
	t.Helper()
	r := &Rig{Store: store, T: t, Tenant: rand.Text(), Recovery: ledgertest.Marked()}
	cfg := edge.Config{
		Tenant: func(r *http.Request) string { return r.Header.Get("Account") },
		Ledger: dedupe.Config{
			Lease: time.Hour, Sender: outbox.SendFunc(r.Send), Logger: slog.New(slog.NewTextHandler(&r.Log, nil)),
		},
	}
	*ledgertest.Tuning(&cfg.Ledger) = engine.Tuning{EdgeTimeout: time.Hour, OutcomeTimeout: time.Hour}
	for _, edit := range edits {
		edit(&cfg)
	}
	var err error
	if r.Edge, err = edge.New(r, cfg); err != nil {
		t.Fatal(err)
	}
	return r
}

// Swap fails while StoreDown is set.
func (r *Rig) Swap(ctx context.Context, k dedupe.Key, e store.Expect, next store.Record) (store.Record, error) {
	if r.StoreDown.Load() {
		return store.Record{}, ErrDown
	}
	return r.Store.Swap(ctx, k, e, next)
}

// List lists the records of a store that can.
func (r *Rig) List(ctx context.Context, q store.Query) (store.Listing, error) {
	return r.Store.(store.Lister).List(ctx, q)
}

// Check does nothing, because the edge does not check its store.
func (*Rig) Check(context.Context) error { return nil }

// ClockSkew reports none, because these tests have one clock.
func (*Rig) ClockSkew() (time.Duration, bool) { return 0, false }

// Send counts outgoing messages. It fails while SenderDown is set.
func (r *Rig) Send(context.Context, store.Dispatch) error {
	if r.SenderDown.Load() {
		return ErrDown
	}
	r.Sent.Add(1)
	return nil
}

// Listen serves h on a real socket.
func (r *Rig) Listen(h http.Handler) {
	server := httptest.NewServer(h)
	r.T.Cleanup(server.Close)
	r.URL, r.Client = server.URL, server.Client()
}

// Connect serves h without a socket, which fake time needs.
func (r *Rig) Connect(h http.Handler) { r.Client = &http.Client{Transport: Direct{h}} }

// Direct is a transport that calls its handler.
type Direct struct{ http.Handler }

// RoundTrip returns the recorded response.
func (d Direct) RoundTrip(req *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	d.ServeHTTP(w, req)
	return w.Result(), nil
}

// Once protects a handler that consists of the given steps, and counts its runs.
func (r *Rig) Once(steps ...http.HandlerFunc) http.Handler {
	return r.Edge.Once("pay", r.Recovery, http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		r.Runs.Add(1)
		for _, step := range steps {
			step(w, req)
		}
	}))
}

// Key is the key of the usual request.
func (r *Rig) Key() dedupe.Key {
	return dedupe.Key{Tenant: r.Tenant, Operation: "pay", ID: "tenant-4821:1007"}
}

// WantRecord checks the record's state, and how often the handler has run.
func (r *Rig) WantRecord(state store.State, runs int32) store.Record {
	r.T.Helper()
	rec, err := r.Load(r.T.Context(), r.Key())
	if err != nil || rec.State != state || r.Runs.Load() != runs {
		r.T.Errorf("got %v after %d runs (error %v), want %v after %d", rec.State, r.Runs.Load(), err, state, runs)
	}
	return rec
}
