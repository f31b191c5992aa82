package edge_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	edge "github.com/claimonce/claimonce/adapters/http"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
)

const (
	clients = 64
	payment = `{"cents":4200,"card":"visa"}`
	receipt = `{"id":"ch_1"}`
)

var errDown = errors.New("down, with a secret")

// A rig is an edge with a tenant of its own. It is also the edge's store and sender, so that tests can break them.
type rig struct {
	dedupe.Store

	t      *testing.T
	edge   *edge.Edge
	tenant string
	url    string
	client *http.Client
	log    bytes.Buffer

	runs, sent            atomic.Int32
	storeDown, senderDown atomic.Bool
}

func newRig(t *testing.T, store dedupe.Store, edits ...func(*edge.Config)) *rig {
	t.Helper()
	r := &rig{Store: store, t: t, tenant: rand.Text()}
	cfg := edge.Config{
		Tenant: func(r *http.Request) string { return r.Header.Get("Account") }, StoreTimeout: time.Hour,
		Ledger: dedupe.Config{
			OnAbandoned: dedupe.RerunUnlessBegun, Lease: time.Hour, OutcomeTimeout: time.Hour,
			Outbox: outbox.New(outbox.SendFunc(r.send)), Logger: slog.New(slog.NewTextHandler(&r.log, nil)),
		},
	}
	for _, edit := range edits {
		edit(&cfg)
	}
	var err error
	if r.edge, err = edge.New(r, cfg); err != nil {
		t.Fatal(err)
	}
	return r
}

func (r *rig) Swap(ctx context.Context, k dedupe.Key, e dedupe.Expect, next dedupe.Record) (dedupe.Record, error) {
	if r.storeDown.Load() {
		return dedupe.Record{}, errDown
	}
	return r.Store.Swap(ctx, k, e, next)
}

// The edge does not check its store, and these tests have one clock.
func (*rig) Check(context.Context) error      { return nil }
func (*rig) ClockSkew() (time.Duration, bool) { return 0, false }

func (r *rig) send(context.Context, outbox.Dispatch) error {
	if r.senderDown.Load() {
		return errDown
	}
	r.sent.Add(1)
	return nil
}

// listen serves h on a real socket.
func (r *rig) listen(h http.Handler) {
	server := httptest.NewServer(h)
	r.t.Cleanup(server.Close)
	r.url, r.client = server.URL, server.Client()
}

// connect serves h without a socket, which fake time needs.
func (r *rig) connect(h http.Handler) { r.client = &http.Client{Transport: direct{h}} }

type direct struct{ http.Handler }

func (d direct) RoundTrip(req *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	d.ServeHTTP(w, req)
	return w.Result(), nil
}

// once protects a handler that consists of the given steps, and counts its runs.
func (r *rig) once(steps ...http.HandlerFunc) http.Handler {
	return r.edge.Once("pay", http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		r.runs.Add(1)
		for _, step := range steps {
			step(w, req)
		}
	}))
}

func begin(_ http.ResponseWriter, r *http.Request) {
	if _, err := edge.Operation(r).Begin(r.Context(), "charge"); err != nil {
		panic(err)
	}
}

func enqueue(_ http.ResponseWriter, r *http.Request) {
	if err := outbox.Send(r.Context(), edge.Operation(r), dedupe.Outgoing{To: "charges"}); err != nil {
		panic(err)
	}
}

func crash(http.ResponseWriter, *http.Request) { panic(errDown) }

func flush(w http.ResponseWriter, _ *http.Request) { w.(http.Flusher).Flush() }

func set(name, value string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { w.Header().Set(name, value) }
}

// events makes the response a stream, which a flush sends at once.
var events = set("Content-Type", "text/event-stream")

func say(status int, body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		fmt.Fprint(w, body)
	}
}

func (r *rig) key() dedupe.Key {
	return dedupe.Key{Tenant: r.tenant, Operation: "pay", ID: "tenant-4821:1007"}
}

// wantRecord checks the record's state, and how often the handler has run.
func (r *rig) wantRecord(state dedupe.State, runs int32) dedupe.Record {
	r.t.Helper()
	rec, err := r.Load(r.t.Context(), r.key())
	if err != nil || rec.State != state || r.runs.Load() != runs {
		r.t.Errorf("got %v after %d runs (error %v), want %v after %d", rec.State, r.runs.Load(), err, state, runs)
	}
	return rec
}
