// Package idemhttptest drives the HTTP middleware in tests.
// It lets a store in any module check the middleware's responses.
package idemhttptest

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

	"github.com/claimonce/claimonce/adapters/idemhttp"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
)

// concurrentClients is how many requests race each other.
const concurrentClients = 64

// The usual request body, and the usual response body.
const (
	PaymentBody = `{"cents":4200,"card":"visa"}`
	ReceiptBody = `{"id":"ch_1"}`
)

// ErrDown is a failure whose text no client may see.
var ErrDown = errors.New("down, with a secret")

// A Harness is a middleware with a tenant of its own.
// It is also the middleware's store and sender, so that tests can break them.
type Harness struct {
	store.Store

	T          *testing.T
	Middleware *idemhttp.Middleware
	Tenant     string
	Recovery   dedupe.Recovery // of the routes that Once makes
	URL        string
	Client     *http.Client
	Log        bytes.Buffer

	Runs, Sent            atomic.Int32
	StoreDown, SenderDown atomic.Bool
}

// New builds a middleware on the store.
func New(t *testing.T, store store.Store, edits ...func(*idemhttp.Config)) *Harness {
	t.Helper()
	h := &Harness{Store: store, T: t, Tenant: rand.Text(), Recovery: dedupetest.RecoveryWithoutLookups()}
	cfg := idemhttp.Config{
		Tenant: func(r *http.Request) string { return r.Header.Get("Account") },
		Dedupe: dedupe.Config{
			Lease: time.Hour, Sender: outbox.SendFunc(h.Send), Logger: slog.New(slog.NewTextHandler(&h.Log, nil)),
		},
	}
	*dedupetest.EngineTimeoutsOf(&cfg.Dedupe) = engine.Timeouts{MiddlewareTimeout: time.Hour, OutcomeTimeout: time.Hour}
	for _, edit := range edits {
		edit(&cfg)
	}
	e, err := idemhttp.New(h, cfg)
	if err != nil {
		t.Fatal(err)
	}
	h.Middleware = e
	return h
}

// CompareAndSwap fails while StoreDown is set.
func (h *Harness) CompareAndSwap(
	ctx context.Context, k dedupe.Key, e store.Precondition, next store.Record,
) (store.Record, error) {
	if h.StoreDown.Load() {
		return store.Record{}, ErrDown
	}
	return h.Store.CompareAndSwap(ctx, k, e, next)
}

// Describe passes on only the store's List capability. The middleware runs no startup check of its store, and these
// tests have no clock skew.
func (h *Harness) Describe() store.Capabilities {
	return store.Capabilities{List: h.Store.Describe().List}
}

// Send counts outbox messages. It fails while SenderDown is set.
func (h *Harness) Send(context.Context, store.OutboxBatch) error {
	if h.SenderDown.Load() {
		return ErrDown
	}
	h.Sent.Add(1)
	return nil
}

// Listen serves handler on a real socket.
func (h *Harness) Listen(handler http.Handler) {
	server := httptest.NewServer(handler)
	h.T.Cleanup(server.Close)
	h.URL = server.URL
	h.Client = server.Client()
}

// ServeInProcess serves handler without a socket, which fake time needs.
func (h *Harness) ServeInProcess(handler http.Handler) {
	h.Client = &http.Client{Transport: HandlerTransport{handler}}
}

// HandlerTransport is a transport that calls its handler.
type HandlerTransport struct{ http.Handler }

// RoundTrip returns the recorded response.
func (h HandlerTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, req)
	return w.Result(), nil
}

// ProtectedHandler puts the idempotency middleware around a handler that calls the given functions in order, and counts
// its runs.
func (h *Harness) ProtectedHandler(steps ...http.HandlerFunc) http.Handler {
	return h.Middleware.Once("pay", h.Recovery, http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		h.Runs.Add(1)
		for _, step := range steps {
			step(w, req)
		}
	}))
}

// DefaultRequestKey is the key of the usual request.
func (h *Harness) DefaultRequestKey() dedupe.Key {
	return dedupe.Key{Tenant: h.Tenant, Operation: "pay", ID: "tenant-4821:1007"}
}

// WantStateAndRuns checks the record's state, and how often the handler has run.
func (h *Harness) WantStateAndRuns(state store.State, runs int32) store.Record {
	h.T.Helper()
	rec, err := h.Load(h.T.Context(), h.DefaultRequestKey())
	if err != nil || rec.State != state || h.Runs.Load() != runs {
		h.T.Errorf("got %v after %d runs (error %v), want %v after %d", rec.State, h.Runs.Load(), err, state, runs)
	}
	return rec
}

// A RequestOption changes the usual request.
type RequestOption func(*http.Request)

// WithHeader replaces a request header.
func WithHeader(name string, lines ...string) RequestOption {
	return func(r *http.Request) { r.Header[name] = lines }
}

// WithKey replaces the idempotency key.
func WithKey(lines ...string) RequestOption { return WithHeader("Idempotency-Key", lines...) }

// WithMethod replaces the method.
func WithMethod(name string) RequestOption { return func(r *http.Request) { r.Method = name } }

// WithBody replaces the body.
func WithBody(text string) RequestOption {
	return func(r *http.Request) { r.Body = io.NopCloser(strings.NewReader(text)) }
}

// A Response is a response as the client saw it.
type Response struct {
	Summary string // such as "409 request_in_progress retry" or "201 replayed"
	Body    string
	Header  http.Header
}

// Post sends the usual request, with the edits.
func (h *Harness) Post(edits ...RequestOption) Response {
	req, _ := http.NewRequestWithContext(h.T.Context(), http.MethodPost, h.URL+"/payments", nil)
	for _, edit := range append([]RequestOption{
		WithHeader("Account", h.Tenant), WithKey(h.DefaultRequestKey().ID), WithBody(PaymentBody),
	},
		edits...) {
		edit(req)
	}
	resp, err := h.Client.Do(req)
	if err != nil {
		return Response{Summary: "broken", Body: err.Error()}
	}
	defer func() { _ = resp.Body.Close() }()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return Response{Summary: "broken", Body: err.Error()}
	}
	a := Response{strconv.Itoa(resp.StatusCode), string(text), resp.Header}
	if a.Header.Get("Content-Type") == "application/problem+json" {
		a.Summary += " " + h.problemCode(resp, text)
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
func (h *Harness) problemCode(resp *http.Response, text []byte) string {
	var p struct {
		Type, Title, Code, Detail string
		Status                    int
		Retryable                 bool
	}
	err := json.Unmarshal(text, &p)
	if err != nil || slices.Contains([]string{p.Type, p.Title, p.Detail}, "") ||
		p.Status != resp.StatusCode || p.Retryable != (resp.Header.Get("Retry-After") != "") {
		h.T.Errorf("got %s, want a whole problem that agrees with %s and %v", text, resp.Status, resp.Header)
	}
	if strings.Contains(p.Detail, "secret") || strings.Contains(p.Detail, h.Tenant) {
		h.T.Errorf("got %s, want none of the server's secrets", text)
	}
	return p.Code
}

// PostAndWantResponse posts, and checks the summary of the response.
func (h *Harness) PostAndWantResponse(summary string, edits ...RequestOption) Response {
	h.T.Helper()
	a := h.Post(edits...)
	if a.Summary != summary {
		h.T.Errorf("got %q (%.200s), want %q", a.Summary, a.Body, summary)
	}
	return a
}

// postConcurrently sends the request from all clients at once.
func (h *Harness) postConcurrently(edits ...RequestOption) <-chan Response {
	responses := make(chan Response, concurrentClients)
	for range concurrentClients {
		go func() { responses <- h.Post(edits...) }()
	}
	return responses
}

// WantEqualResponses expects n equal responses, and returns the first.
func (h *Harness) WantEqualResponses(responses <-chan Response, n int, summary string) (first Response) {
	h.T.Helper()
	for i := range n {
		a := <-responses
		if i == 0 {
			first = a
		}
		if a.Summary != summary || a.Body != first.Body {
			h.T.Fatalf("got %q (%.200s), want %q (%.200s)", a.Summary, a.Body, summary, first.Body)
		}
	}
	return first
}

func (h *Harness) wantAllResponses(summary string, edits ...RequestOption) Response {
	h.T.Helper()
	return h.WantEqualResponses(h.postConcurrently(edits...), concurrentClients, summary)
}

// raceDuplicates sends the request from all clients, and returns the winner's response.
// Its handler must wait for proceed.
func (h *Harness) raceDuplicates(proceed chan<- struct{}, summary string) Response {
	h.T.Helper()
	responses := h.postConcurrently()
	h.WantEqualResponses(responses, concurrentClients-1, "409 request_in_progress retry")
	h.PostAndWantResponse("422 idempotency_key_reuse", WithBody(`{"cents":1}`))
	proceed <- struct{}{}
	return h.WantEqualResponses(responses, 1, summary)
}

// BlockingHandler returns a handler that blocks until proceed delivers or the test ends.
func (h *Harness) BlockingHandler(proceed <-chan struct{}) http.HandlerFunc {
	return func(http.ResponseWriter, *http.Request) {
		select {
		case <-proceed:
		case <-h.T.Context().Done():
		}
	}
}

// A HandlerSequence lists the functions that make up a handler: see [Harness.ProtectedHandler].
type HandlerSequence = []http.HandlerFunc

// These handlers simulate a provider call, the dedupe.Step "charge", and ignore its error. The call succeeds, ends with
// an unknown outcome, or is declined.
var (
	Charge       = StepHandler("charge", nil)
	LoseResponse = StepHandler("charge", ErrDown)
	Decline      = StepHandler("charge", dedupe.Permanent(ErrDown))
)

// StepHandler runs a dedupe.Step that ends with err.
func StepHandler(name string, err error) http.HandlerFunc {
	return func(_ http.ResponseWriter, r *http.Request) {
		_, _ = dedupe.Step(r.Context(), idemhttp.Operation(r), name, func(context.Context, string) (string, error) {
			return "ch_1", err
		})
	}
}

// EnqueueOutboxMessage adds an outbox message.
func EnqueueOutboxMessage(_ http.ResponseWriter, r *http.Request) {
	if err := outbox.Send(r.Context(), idemhttp.Operation(r), dedupe.OutboxMessage{To: "charges"}); err != nil {
		panic(err)
	}
}

// PanickingHandler panics.
func PanickingHandler(http.ResponseWriter, *http.Request) { panic(ErrDown) }

// FlushingHandler flushes the response.
func FlushingHandler(w http.ResponseWriter, _ *http.Request) { w.(http.Flusher).Flush() }

// HeaderSettingHandler sets a response header.
func HeaderSettingHandler(name, value string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { w.Header().Set(name, value) }
}

// EventStream makes the response a stream, which a flush sends at once.
var EventStream = HeaderSettingHandler("Content-Type", "text/event-stream")

// RespondingHandler writes a response.
func RespondingHandler(status int, body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		fmt.Fprint(w, body)
	}
}
