// Package idemhttptest provides a test harness for the HTTP idempotency middleware. Store implementations in any module
// can use it to check the middleware's responses.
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

// concurrentClients is the number of requests that the tests send concurrently.
const concurrentClients = 64

// The default request and response bodies.
const (
	PaymentBody = `{"cents":4200,"card":"visa"}`
	ReceiptBody = `{"id":"ch_1"}`
)

// ErrDown is an internal error whose message must never be exposed to a client.
var ErrDown = errors.New("down, with a secret")

// A Harness runs the idempotency middleware for a unique tenant. It also acts as the middleware's store and outbox
// sender, so that tests can inject failures into both.
type Harness struct {
	store.Store

	T          *testing.T
	Middleware *idemhttp.Middleware
	Tenant     string
	Recovery   dedupe.Recovery // the recovery policy that ProtectedHandler uses
	URL        string
	Client     *http.Client
	Log        bytes.Buffer

	Runs, Sent            atomic.Int32
	StoreDown, SenderDown atomic.Bool
}

// New returns a harness whose middleware is backed by the given store.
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
	ctx context.Context, k dedupe.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	if h.StoreDown.Load() {
		return store.Record{}, ErrDown
	}
	return h.Store.CompareAndSwap(ctx, k, expect, next)
}

// Describe exposes only the underlying store's List capability. The others are not needed, because the middleware does
// not check its store at startup and these tests involve no clock skew.
func (h *Harness) Describe() store.Capabilities {
	return store.Capabilities{List: h.Store.Describe().List}
}

// Send counts outbox batches. It fails while SenderDown is set.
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

// ServeInProcess serves handler in memory, because tests that use a fake clock cannot use real sockets.
func (h *Harness) ServeInProcess(handler http.Handler) {
	h.Client = &http.Client{Transport: HandlerTransport{handler}}
}

// HandlerTransport is an [http.RoundTripper] that passes requests directly to a handler.
type HandlerTransport struct{ http.Handler }

// RoundTrip calls the handler and returns the response that it wrote.
func (h HandlerTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, req)
	return w.Result(), nil
}

// ProtectedHandler returns a handler, wrapped in the idempotency middleware, that increments Runs and then calls the
// given functions in order.
func (h *Harness) ProtectedHandler(steps ...http.HandlerFunc) http.Handler {
	return h.Middleware.Once("pay", h.Recovery, http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		h.Runs.Add(1)
		for _, step := range steps {
			step(w, req)
		}
	}))
}

// DefaultRequestKey returns the operation key of the default request.
func (h *Harness) DefaultRequestKey() dedupe.Key {
	return dedupe.Key{Tenant: h.Tenant, Operation: "pay", ID: "tenant-4821:1007"}
}

// WantStateAndRuns checks the record's state and the number of times the handler has run.
func (h *Harness) WantStateAndRuns(state store.State, runs int32) store.Record {
	h.T.Helper()
	rec, err := h.Load(h.T.Context(), h.DefaultRequestKey())
	if err != nil || rec.State != state || h.Runs.Load() != runs {
		h.T.Errorf("got %v after %d runs (error %v), want %v after %d", rec.State, h.Runs.Load(), err, state, runs)
	}
	return rec
}

// A RequestOption modifies the default request.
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

// A Response is an HTTP response as received by the test client.
type Response struct {
	Summary string // such as "409 request_in_progress retry" or "201 replayed"
	Body    string
	Header  http.Header
}

// Post sends the default request after applying the given options.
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

// problemCode returns the error code in a problem+json response. It also checks that the body is complete, is
// consistent with the status and headers, and leaks no secrets.
func (h *Harness) problemCode(resp *http.Response, text []byte) string {
	var p struct {
		Type, Title, Code, Detail string
		Status                    int
		Retryable                 bool
	}
	err := json.Unmarshal(text, &p)
	if err != nil || slices.Contains([]string{p.Type, p.Title, p.Detail}, "") ||
		p.Status != resp.StatusCode || p.Retryable != (resp.Header.Get("Retry-After") != "") {
		h.T.Errorf("got %s, want complete problem details consistent with %s and %v", text, resp.Status, resp.Header)
	}
	if strings.Contains(p.Detail, "secret") || strings.Contains(p.Detail, h.Tenant) {
		h.T.Errorf("response leaks a server secret: %s", text)
	}
	return p.Code
}

// PostAndWantResponse sends a request and checks that the response has the given summary.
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

// WantEqualResponses receives n responses, checks that they all have the given summary and the same body, and returns
// the first.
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

// raceDuplicates sends the same request from all clients concurrently and returns the response to the one that wins the
// claim. The handler under test must block until it receives from proceed.
func (h *Harness) raceDuplicates(proceed chan<- struct{}, summary string) Response {
	h.T.Helper()
	responses := h.postConcurrently()
	h.WantEqualResponses(responses, concurrentClients-1, "409 request_in_progress retry")
	h.PostAndWantResponse("422 idempotency_key_reuse", WithBody(`{"cents":1}`))
	proceed <- struct{}{}
	return h.WantEqualResponses(responses, 1, summary)
}

// BlockingHandler returns a handler that blocks until it receives from proceed or the test ends.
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

// These handlers simulate a provider call in a step named "charge" and ignore its error. The call succeeds in Charge,
// has an unknown outcome in LoseResponse, and is declined in Decline.
var (
	Charge       = StepHandler("charge", nil)
	LoseResponse = StepHandler("charge", ErrDown)
	Decline      = StepHandler("charge", dedupe.Permanent(ErrDown))
)

// StepHandler returns a handler that runs a [dedupe.Step] whose function returns err.
func StepHandler(name string, err error) http.HandlerFunc {
	return func(_ http.ResponseWriter, r *http.Request) {
		_, _ = dedupe.Step(r.Context(), idemhttp.Operation(r), name, func(context.Context, string) (string, error) {
			return "ch_1", err
		})
	}
}

// EnqueueOutboxMessage is a handler that adds a message to the operation's outbox.
func EnqueueOutboxMessage(_ http.ResponseWriter, r *http.Request) {
	if err := outbox.Send(r.Context(), idemhttp.Operation(r), dedupe.OutboxMessage{To: "charges"}); err != nil {
		panic(err)
	}
}

// PanickingHandler is a handler that panics with [ErrDown].
func PanickingHandler(http.ResponseWriter, *http.Request) { panic(ErrDown) }

// FlushingHandler flushes the response.
func FlushingHandler(w http.ResponseWriter, _ *http.Request) { w.(http.Flusher).Flush() }

// HeaderSettingHandler returns a handler that sets a response header.
func HeaderSettingHandler(name, value string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { w.Header().Set(name, value) }
}

// EventStream marks the response as an event stream, so that flushing sends data to the client immediately.
var EventStream = HeaderSettingHandler("Content-Type", "text/event-stream")

// RespondingHandler returns a handler that responds with the given status and body.
func RespondingHandler(status int, body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		fmt.Fprint(w, body)
	}
}
