package edgetest

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	edge "github.com/claimonce/claimonce/adapters/http"
	"github.com/claimonce/claimonce/store"
)

// Answers checks every answer over real sockets, with 64 clients at a time.
func Answers(t *testing.T, store store.Store) {
	for _, o := range outcomes {
		t.Run(o.name, func(t *testing.T) { o.test(New(t, store)) })
	}
	t.Run("bad requests", func(t *testing.T) { testBadRequests(New(t, store)) })
	t.Run("client gone, duplicates wait", func(t *testing.T) {
		testClientGone(New(t, store, func(c *edge.Config) { c.Wait = time.Hour }))
	})
}

// An outcome is a handler, with the answers to its first request and to later ones.
type outcome struct {
	name         string
	handler      Steps
	first, later string // later is empty if the handler runs again
	state        store.State
}

// Summaries of answers that many tests expect.
const (
	Pending = "409 outcome_pending retry"
	Crashed = "500 handler_failed retry"
	Omitted = "200 result_omitted replayed"
)

var outcomes = []outcome{
	{"success", Steps{Charge, Say(201, Receipt)}, "201", "201 replayed", store.StateCompleted},
	{"silence", nil, Pending, Pending, store.StateUnknown},
	{"silence in doubt", Steps{LoseAnswer}, Pending, Pending, store.StateUnknown},
	{"no UTF-8", Steps{latin1}, "200", "200 replayed", store.StateCompleted},
	{"3xx", Steps{Say(300, Receipt)}, "300", "300 replayed", store.StateCompleted},
	{"declined", Steps{Decline, Say(402, "declined")}, "402", "402 replayed", store.StateFailed},
	{"declined at length", Steps{Say(402, KiB(20))}, "402", "402 replayed", store.StateFailed},
	{"declined, too large", Steps{Say(402, KiB(257))}, "402", "402 operation_failed replayed", store.StateFailed},
	{"401", Steps{Say(401, "")}, "401", "", store.StateRetryable},
	{"403", Steps{Say(403, "")}, "403", "", store.StateRetryable},
	{"404", Steps{Say(404, "")}, "404", "", store.StateRetryable},
	{"408", Steps{Say(408, "")}, "408", "", store.StateRetryable},
	{"425", Steps{Say(425, "")}, "425", "", store.StateRetryable},
	{"429", Steps{Say(429, "")}, "429", "", store.StateRetryable},
	{"500", Steps{Say(500, "")}, "500 retry", "", store.StateRetryable},
	{"panic", Steps{Crash}, Crashed, "", store.StateRetryable},
	{"408 in doubt", Steps{LoseAnswer, Say(408, "")}, Pending, Pending, store.StateUnknown},
	{"500 in doubt", Steps{LoseAnswer, Say(500, "")}, Pending, Pending, store.StateUnknown},
	{"panic in doubt", Steps{LoseAnswer, Say(201, ""), Crash}, Crashed, Pending, store.StateUnknown},
	{"402 after a charge", Steps{Charge, Say(402, "")}, Pending, "", store.StateRetryable},
	{"too large to store", Steps{Say(201, KiB(257))}, "201", Omitted, store.StateCompleted},
	{"flushed", Steps{Say(201, Receipt), Flush}, "201", "201 replayed", store.StateCompleted},
	{"streamed", Steps{Events, Say(201, "a"), Flush, Say(201, "b")}, "201", "201 replayed", store.StateCompleted},
	{"panic after a flush", Steps{LoseAnswer, Flush, Crash}, Crashed, Pending, store.StateUnknown},
	{"panic in a stream", Steps{LoseAnswer, Events, Flush, Crash}, "broken", Pending, store.StateUnknown},
	{"hijacked", Steps{hijack}, "202", Omitted, store.StateCompleted},
}

// KiB returns n kibibytes of text.
func KiB(n int) string { return strings.Repeat("x", n<<10) }

func latin1(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Disposition", "inline; filename=re\xe7u")
	fmt.Fprint(w, "re\xe7u\x00")
}

func hijack(w http.ResponseWriter, _ *http.Request) {
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		panic(err)
	}
	fmt.Fprint(conn, "HTTP/1.0 202 Accepted\r\n\r\n")
	_ = conn.Close()
}

// Another request is refused in every state. The key is echoed, and replays are marked.
func (o outcome) test(r *Rig) {
	proceed, ended := make(chan struct{}), make(chan struct{}, 4*clients)
	h := r.Once(append(Steps{r.WaitFor(proceed)}, o.handler...)...)
	r.Listen(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		defer func() { ended <- struct{}{} }()
		h.ServeHTTP(w, req)
	}))
	first := r.race(proceed, o.first)
	for range clients + 1 { // A hijacker's answer arrives before its outcome is recorded.
		<-ended
	}
	r.Want("422 idempotency_key_reuse", Body(`{"cents":1}`))
	if o.later == "" {
		r.race(proceed, o.first)
		r.WantRecord(o.state, 2)
		return
	}
	later := r.wantAll(o.later)
	if o.later == o.first+" replayed" && later.Body != first.Body {
		r.T.Errorf("got the replay %.50q, want %.50q", later.Body, first.Body)
	}
	if got := later.Header.Get("Idempotency-Key"); got != r.Key().ID {
		r.T.Errorf("got the echo %q, want %q", got, r.Key().ID)
	}
	r.WantRecord(o.state, 1)
}

func testBadRequests(r *Rig) {
	r.Listen(r.Once(Say(201, Receipt)))
	r.StoreDown.Store(true) // Any claim would now give 503.
	r.wantAll("403 tenant_missing", Header("Account"))
	r.wantAll("400 idempotency_key_missing", Key())
	r.wantAll("400 idempotency_key_malformed", Key("a b"))
	r.wantAll("400 idempotency_key_malformed", Key("a", "a"))
	r.wantAll("400 created_at_malformed", Header("Operation-Created-At", "yesterday"))
	r.wantAll("410 older_than_window", Header("Operation-Created-At", "2001-01-01T00:00:00Z")) // It only reads.
	r.wantAll("503 store_unavailable retry")
	r.WantRecord(store.StateAbsent, 0)

	r.StoreDown.Store(false)
	r.Want("201", Header("Operation-Created-At", time.Now().Format(time.RFC3339Nano)))
	r.wantAll("422 idempotency_key_reuse", Body(`{"cents":1}`))
	r.wantAll("201", func(req *http.Request) { req.Header.Set("Account", rand.Text()) })
	r.WantRecord(store.StateCompleted, 1+clients)
}

func testClientGone(r *Rig) {
	ctx, hangUp := context.WithCancel(r.T.Context())
	defer hangUp()
	noticed := make(chan struct{})
	notice := sync.OnceFunc(func() { close(noticed) })
	h := r.Once(func(http.ResponseWriter, *http.Request) { hangUp() }, r.WaitFor(noticed), Charge, Say(201, Receipt))
	r.Listen(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		context.AfterFunc(req.Context(), notice)
		h.ServeHTTP(w, req)
	}))
	r.Want("broken", func(req *http.Request) { *req = *req.WithContext(ctx) })
	r.wantAll("201 replayed")
	r.WantRecord(store.StateCompleted, 1)
}
