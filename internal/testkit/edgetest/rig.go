// Package edgetest drives an HTTP edge in tests. It lets a store in any module check the edge's answers.
package edgetest

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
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

// clients is how many requests race each other.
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
	e, err := edge.New(r, cfg)
	if err != nil {
		t.Fatal(err)
	}
	r.Edge = e
	return r
}

// Swap fails while StoreDown is set.
func (r *Rig) Swap(ctx context.Context, k dedupe.Key, e store.Expect, next store.Record) (store.Record, error) {
	if r.StoreDown.Load() {
		return store.Record{}, ErrDown
	}
	return r.Store.Swap(ctx, k, e, next)
}

// Describe offers only the store's lists. The edge does not check its store, and these tests have one clock.
func (r *Rig) Describe() store.Traits { return store.Traits{List: r.Store.Describe().List} }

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
	r.URL = server.URL
	r.Client = server.Client()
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

// An Edit changes the usual request.
type Edit func(*http.Request)

// Header replaces a request header.
func Header(name string, lines ...string) Edit {
	return func(r *http.Request) { r.Header[name] = lines }
}

// Key replaces the idempotency key.
func Key(lines ...string) Edit { return Header("Idempotency-Key", lines...) }

// Method replaces the method.
func Method(name string) Edit { return func(r *http.Request) { r.Method = name } }

// Body replaces the body.
func Body(text string) Edit {
	return func(r *http.Request) { r.Body = io.NopCloser(strings.NewReader(text)) }
}

// An Answer is a response as the client saw it.
type Answer struct {
	Summary string // such as "409 request_in_progress retry" or "201 replayed"
	Body    string
	Header  http.Header
}

// Post sends the usual request, with the edits.
func (r *Rig) Post(edits ...Edit) Answer {
	req, _ := http.NewRequestWithContext(r.T.Context(), http.MethodPost, r.URL+"/payments", nil)
	for _, edit := range append([]Edit{Header("Account", r.Tenant), Key(r.Key().ID), Body(Payment)}, edits...) {
		edit(req)
	}
	resp, err := r.Client.Do(req)
	if err != nil {
		return Answer{Summary: "broken", Body: err.Error()}
	}
	defer func() { _ = resp.Body.Close() }()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return Answer{Summary: "broken", Body: err.Error()}
	}
	a := Answer{strconv.Itoa(resp.StatusCode), string(text), resp.Header}
	if a.Header.Get("Content-Type") == "application/problem+json" {
		a.Summary += " " + r.problemCode(resp, text)
	}
	if a.Header.Get("Retry-After") != "" {
		a.Summary += " retry"
	}
	if a.Header.Get("Idempotent-Replayed") == "true" {
		a.Summary += " replayed"
	}
	return a
}

// problemCode returns a problem's code, and checks the rules that hold for every problem.
func (r *Rig) problemCode(resp *http.Response, text []byte) string {
	var p struct {
		Type, Title, Code, Detail string
		Status                    int
		Retryable                 bool
	}
	err := json.Unmarshal(text, &p)
	if err != nil || slices.Contains([]string{p.Type, p.Title, p.Detail}, "") ||
		p.Status != resp.StatusCode || p.Retryable != (resp.Header.Get("Retry-After") != "") {
		r.T.Errorf("got %s, want a whole problem that agrees with %s and %v", text, resp.Status, resp.Header)
	}
	if strings.Contains(p.Detail, "secret") || strings.Contains(p.Detail, r.Tenant) {
		r.T.Errorf("got %s, want none of the server's secrets", text)
	}
	return p.Code
}

// Want posts, and checks the summary of the answer.
func (r *Rig) Want(summary string, edits ...Edit) Answer {
	r.T.Helper()
	a := r.Post(edits...)
	if a.Summary != summary {
		r.T.Errorf("got %q (%.200s), want %q", a.Summary, a.Body, summary)
	}
	return a
}

// crowd sends the request from all clients at once.
func (r *Rig) crowd(edits ...Edit) <-chan Answer {
	answers := make(chan Answer, clients)
	for range clients {
		go func() { answers <- r.Post(edits...) }()
	}
	return answers
}

// Collect expects n equal answers, and returns the first.
func (r *Rig) Collect(answers <-chan Answer, n int, summary string) (first Answer) {
	r.T.Helper()
	for i := range n {
		a := <-answers
		if i == 0 {
			first = a
		}
		if a.Summary != summary || a.Body != first.Body {
			r.T.Fatalf("got %q (%.200s), want %q (%.200s)", a.Summary, a.Body, summary, first.Body)
		}
	}
	return first
}

func (r *Rig) wantAll(summary string, edits ...Edit) Answer {
	r.T.Helper()
	return r.Collect(r.crowd(edits...), clients, summary)
}

// race sends the request from all clients, and returns the winner's answer. Its handler must wait for proceed.
func (r *Rig) race(proceed chan<- struct{}, summary string) Answer {
	r.T.Helper()
	answers := r.crowd()
	r.Collect(answers, clients-1, "409 request_in_progress retry")
	r.Want("422 idempotency_key_reuse", Body(`{"cents":1}`))
	proceed <- struct{}{}
	return r.Collect(answers, 1, summary)
}

// WaitFor is a step that blocks until proceed delivers or the test ends.
func (r *Rig) WaitFor(proceed <-chan struct{}) http.HandlerFunc {
	return func(http.ResponseWriter, *http.Request) {
		select {
		case <-proceed:
		case <-r.T.Context().Done():
		}
	}
}

// Steps make a handler: see [Rig.Once].
type Steps = []http.HandlerFunc

// These handlers run the step "charge", and ignore how it ends.
var (
	Charge     = InStep("charge", nil)
	LoseAnswer = InStep("charge", ErrDown)
	Decline    = InStep("charge", dedupe.Permanent(ErrDown))
)

// InStep runs a dedupe.Step that ends with err.
func InStep(name string, err error) http.HandlerFunc {
	return func(_ http.ResponseWriter, r *http.Request) {
		_, _ = dedupe.Step(r.Context(), edge.Operation(r), name, func(context.Context, string) (string, error) {
			return "ch_1", err
		})
	}
}

// Enqueue adds an outgoing message.
func Enqueue(_ http.ResponseWriter, r *http.Request) {
	if err := outbox.Send(r.Context(), edge.Operation(r), dedupe.Outgoing{To: "charges"}); err != nil {
		panic(err)
	}
}

// Crash panics.
func Crash(http.ResponseWriter, *http.Request) { panic(ErrDown) }

// Flush flushes the response.
func Flush(w http.ResponseWriter, _ *http.Request) { w.(http.Flusher).Flush() }

// Set sets a response header.
func Set(name, value string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { w.Header().Set(name, value) }
}

// Events makes the response a stream, which a flush sends at once.
var Events = Set("Content-Type", "text/event-stream")

// Say writes a response.
func Say(status int, body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		fmt.Fprint(w, body)
	}
}
