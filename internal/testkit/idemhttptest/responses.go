package idemhttptest

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/claimonce/claimonce/adapters/idemhttp"
	"github.com/claimonce/claimonce/store"
)

// RunResponseTests tests the HTTP idempotency middleware against a store. For each possible handler outcome, it checks
// the first response, the response to duplicates and the stored state. It uses real sockets and 64 concurrent clients.
func RunResponseTests(t *testing.T, store store.Store) {
	for _, o := range responseCases {
		t.Run(o.name, func(t *testing.T) { o.test(New(t, store)) })
	}
	t.Run("bad requests", func(t *testing.T) { testBadRequests(New(t, store)) })
	t.Run("client disconnects and duplicates wait for the result", func(t *testing.T) {
		testClientGone(New(t, store, func(c *idemhttp.Config) { c.DuplicateWait = time.Hour }))
	})
}

// A responseCase pairs a handler with the expected responses to the first request and to later duplicates.
type responseCase struct {
	name         string
	handler      HandlerSequence
	first, later string // later is empty if the handler runs again
	state        store.State
}

// Summaries of responses that many tests expect.
const (
	SummaryPending       = "409 outcome_pending retry"
	SummaryHandlerFailed = "500 handler_failed retry"
	SummaryOmitted       = "200 result_omitted replayed"
)

var responseCases = []responseCase{
	{
		"success",
		HandlerSequence{Charge, RespondingHandler(201, ReceiptBody)},
		"201", "201 replayed",
		store.StateCompleted,
	},
	{"no response", nil, SummaryPending, SummaryPending, store.StateUnknown},
	{"no response, step unknown", HandlerSequence{LoseResponse}, SummaryPending, SummaryPending, store.StateUnknown},
	{"invalid UTF-8", HandlerSequence{respondLatin1}, "200", "200 replayed", store.StateCompleted},
	{"3xx", HandlerSequence{RespondingHandler(300, ReceiptBody)}, "300", "300 replayed", store.StateCompleted},
	{
		"declined",
		HandlerSequence{Decline, RespondingHandler(402, "declined")},
		"402", "402 replayed",
		store.StateFailed,
	},
	{
		"declined with a long body",
		HandlerSequence{RespondingHandler(402, TextOfKiB(20))},
		"402", "402 replayed",
		store.StateFailed,
	},
	{
		"declined with a body too large to store",
		HandlerSequence{RespondingHandler(402, TextOfKiB(257))},
		"402",
		"402 operation_failed replayed", store.StateFailed,
	},
	{"401", HandlerSequence{RespondingHandler(401, "")}, "401", "", store.StateRetryable},
	{"403", HandlerSequence{RespondingHandler(403, "")}, "403", "", store.StateRetryable},
	{"404", HandlerSequence{RespondingHandler(404, "")}, "404", "", store.StateRetryable},
	{"408", HandlerSequence{RespondingHandler(408, "")}, "408", "", store.StateRetryable},
	{"425", HandlerSequence{RespondingHandler(425, "")}, "425", "", store.StateRetryable},
	{"429", HandlerSequence{RespondingHandler(429, "")}, "429", "", store.StateRetryable},
	{"500", HandlerSequence{RespondingHandler(500, "")}, "500 retry", "", store.StateRetryable},
	{"panic", HandlerSequence{PanickingHandler}, SummaryHandlerFailed, "", store.StateRetryable},
	{
		"408 after a step with an unknown outcome",
		HandlerSequence{LoseResponse, RespondingHandler(408, "")},
		SummaryPending, SummaryPending,
		store.StateUnknown,
	},
	{
		"500 after a step with an unknown outcome",
		HandlerSequence{LoseResponse, RespondingHandler(500, "")},
		SummaryPending, SummaryPending,
		store.StateUnknown,
	},
	{
		"panic after a step with an unknown outcome",
		HandlerSequence{LoseResponse, RespondingHandler(201, ""), PanickingHandler},
		SummaryHandlerFailed, SummaryPending,
		store.StateUnknown,
	},
	{
		"402 after a charge",
		HandlerSequence{Charge, RespondingHandler(402, "")},
		SummaryPending, "",
		store.StateRetryable,
	},
	{
		"too large to store",
		HandlerSequence{RespondingHandler(201, TextOfKiB(257))},
		"201", SummaryOmitted,
		store.StateCompleted,
	},
	{
		"flushed",
		HandlerSequence{RespondingHandler(201, ReceiptBody), FlushingHandler},
		"201", "201 replayed",
		store.StateCompleted,
	},
	{
		"streamed",
		HandlerSequence{EventStream, RespondingHandler(201, "a"), FlushingHandler, RespondingHandler(201, "b")},
		"201", "201 replayed",
		store.StateCompleted,
	},
	{
		"panic after a flush",
		HandlerSequence{LoseResponse, FlushingHandler, PanickingHandler},
		SummaryHandlerFailed, SummaryPending,
		store.StateUnknown,
	},
	{
		"panic in a stream",
		HandlerSequence{LoseResponse, EventStream, FlushingHandler, PanickingHandler},
		"broken",
		SummaryPending, store.StateUnknown,
	},
	{"hijacked", HandlerSequence{hijackingHandler}, "202", SummaryOmitted, store.StateCompleted},
}

// TextOfKiB returns n kibibytes of text.
func TextOfKiB(n int) string { return strings.Repeat("x", n<<10) }

func respondLatin1(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Disposition", "inline; filename=re\xe7u")
	fmt.Fprint(w, "re\xe7u\x00")
}

func hijackingHandler(w http.ResponseWriter, _ *http.Request) {
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		panic(err)
	}
	fmt.Fprint(conn, "HTTP/1.0 202 Accepted\r\n\r\n")
	_ = conn.Close()
}

// test sends concurrent duplicate requests to the case's handler. It also checks that reusing the key with a different
// body is rejected in every state, that the response echoes the key, and that replayed responses are marked as such.
func (c responseCase) test(r *Harness) {
	proceed, ended := make(chan struct{}), make(chan struct{}, 4*concurrentClients)
	h := r.ProtectedHandler(append(HandlerSequence{r.BlockingHandler(proceed)}, c.handler...)...)
	r.Listen(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		defer func() { ended <- struct{}{} }()
		h.ServeHTTP(w, req)
	}))
	first := r.raceDuplicates(proceed, c.first)
	for range concurrentClients + 1 { // A hijacked connection responds before the outcome is recorded.
		<-ended
	}
	r.PostAndWantResponse("422 idempotency_key_reuse", WithBody(`{"cents":1}`))
	if c.later == "" {
		r.raceDuplicates(proceed, c.first)
		r.WantStateAndRuns(c.state, 2)
		return
	}
	later := r.wantAllResponses(c.later)
	if c.later == c.first+" replayed" && later.Body != first.Body {
		r.T.Errorf("got replayed body %.50q, want %.50q", later.Body, first.Body)
	}
	if got := later.Header.Get("Idempotency-Key"); got != r.DefaultRequestKey().ID {
		r.T.Errorf("got Idempotency-Key header %q, want %q", got, r.DefaultRequestKey().ID)
	}
	r.WantStateAndRuns(c.state, 1)
}

func testBadRequests(h *Harness) {
	h.Listen(h.ProtectedHandler(RespondingHandler(201, ReceiptBody)))
	h.StoreDown.Store(true) // A request that attempts a claim now gets a 503.
	h.wantAllResponses("403 tenant_missing", WithHeader("Account"))
	h.wantAllResponses("400 idempotency_key_missing", WithKey())
	h.wantAllResponses("400 idempotency_key_malformed", WithKey("a b"))
	h.wantAllResponses("400 idempotency_key_malformed", WithKey("a", "a"))
	h.wantAllResponses("400 created_at_malformed", WithHeader("Operation-Created-At", "yesterday"))
	// Rejecting a request as too old to deduplicate takes only a read, and StoreDown affects only writes.
	h.wantAllResponses("410 older_than_window", WithHeader("Operation-Created-At", "2001-01-01T00:00:00Z"))
	h.wantAllResponses("503 store_unavailable retry")
	h.WantStateAndRuns(store.StateAbsent, 0)

	h.StoreDown.Store(false)
	h.PostAndWantResponse("201", WithHeader("Operation-Created-At", time.Now().Format(time.RFC3339Nano)))
	h.wantAllResponses("422 idempotency_key_reuse", WithBody(`{"cents":1}`))
	h.wantAllResponses("201", func(req *http.Request) { req.Header.Set("Account", rand.Text()) })
	h.WantStateAndRuns(store.StateCompleted, 1+concurrentClients)
}

func testClientGone(r *Harness) {
	ctx, hangUp := context.WithCancel(r.T.Context())
	defer hangUp()
	noticed := make(chan struct{})
	notice := sync.OnceFunc(func() { close(noticed) })
	h := r.ProtectedHandler(func(http.ResponseWriter, *http.Request) {
		hangUp()
	}, r.BlockingHandler(noticed), Charge, RespondingHandler(201, ReceiptBody))
	r.Listen(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		context.AfterFunc(req.Context(), notice)
		h.ServeHTTP(w, req)
	}))
	r.PostAndWantResponse("broken", func(req *http.Request) { *req = *req.WithContext(ctx) })
	r.wantAllResponses("201 replayed")
	r.WantStateAndRuns(store.StateCompleted, 1)
}
