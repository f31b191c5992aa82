package edge_test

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
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/memory"
)

func TestH1_AnswersInMemory(t *testing.T) {
	t.Parallel()
	testAnswers(t, memory.New())
}

// testAnswers checks every answer over real sockets, with 64 clients at a time.
func testAnswers(t *testing.T, store dedupe.Store) {
	for _, o := range outcomes {
		t.Run(o.name, func(t *testing.T) { o.test(newRig(t, store)) })
	}
	t.Run("S6, S21, H3 refusals", func(t *testing.T) { testRefusals(newRig(t, store)) })
	t.Run("H4 client gone, S20 duplicates wait", func(t *testing.T) {
		testClientGone(newRig(t, store, func(c *edge.Config) { c.Wait = time.Hour }))
	})
}

type steps = []http.HandlerFunc

// An outcome is a handler, with the answers to its first request and to later ones.
type outcome struct {
	name         string
	handler      steps
	first, later string // later is empty if the handler runs again
	state        dedupe.State
}

const (
	pending = "409 outcome_pending retry"
	crashed = "500 handler_failed retry"
	omitted = "200 result_omitted replayed"
)

var outcomes = []outcome{
	{"S3 success", steps{begin, say(201, receipt)}, "201", "201 replayed", dedupe.StateCompleted},
	{"silence", nil, crashed, "", dedupe.StateReleased},
	{"silence after Begin", steps{begin}, pending, pending, dedupe.StateUnknown},
	{"no UTF-8", steps{latin1}, "200", "200 replayed", dedupe.StateCompleted},
	{"3xx", steps{say(300, receipt)}, "300", "300 replayed", dedupe.StateCompleted},
	{"S19 declined", steps{begin, say(402, "declined")}, "402", "402 replayed", dedupe.StateFailed},
	{"declined at length", steps{say(402, kib(20))}, "402", "402 replayed", dedupe.StateFailed},
	{"declined, too large", steps{say(402, kib(257))}, "402", "402 operation_failed replayed", dedupe.StateFailed},
	{"401", steps{say(401, "")}, "401", "", dedupe.StateReleased},
	{"403", steps{say(403, "")}, "403", "", dedupe.StateReleased},
	{"404", steps{say(404, "")}, "404", "", dedupe.StateReleased},
	{"408", steps{say(408, "")}, "408", "", dedupe.StateReleased},
	{"425", steps{say(425, "")}, "425", "", dedupe.StateReleased},
	{"429", steps{say(429, "")}, "429", "", dedupe.StateReleased},
	{"500", steps{say(500, "")}, "500 retry", "", dedupe.StateReleased},
	{"panic", steps{crash}, crashed, "", dedupe.StateReleased},
	{"H4 408 after Begin", steps{begin, say(408, "")}, pending, pending, dedupe.StateUnknown},
	{"H4 500 after Begin", steps{begin, say(500, "")}, "500", pending, dedupe.StateUnknown},
	{"H4 panic after Begin", steps{begin, say(201, ""), crash}, crashed, pending, dedupe.StateUnknown},
	{"too large to store", steps{say(201, kib(257))}, "201", omitted, dedupe.StateCompleted},
	{"flushed", steps{say(201, receipt), flush}, "201", "201 replayed", dedupe.StateCompleted},
	{"streamed", steps{events, say(201, "a"), flush, say(201, "b")}, "201", "201 replayed", dedupe.StateCompleted},
	{"panic after a flush", steps{begin, flush, crash}, crashed, pending, dedupe.StateUnknown},
	{"panic in a stream", steps{begin, events, flush, crash}, "broken", pending, dedupe.StateUnknown},
	{"hijacked", steps{hijack}, "202", omitted, dedupe.StateCompleted},
}

func kib(n int) string { return strings.Repeat("x", n<<10) }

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

// S4: another request is refused in every state. S11: the key is echoed, and replays are marked.
func (o outcome) test(r *rig) {
	proceed, ended := make(chan struct{}), make(chan struct{}, 4*clients)
	h := r.once(append(steps{r.waitFor(proceed)}, o.handler...)...)
	r.listen(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		defer func() { ended <- struct{}{} }()
		h.ServeHTTP(w, req)
	}))
	first := r.race(proceed, o.first)
	for range clients + 1 { // A hijacker's answer arrives before its outcome is recorded.
		<-ended
	}
	r.want("422 idempotency_key_reuse", body(`{"cents":1}`))
	if o.later == "" {
		r.race(proceed, o.first)
		r.wantRecord(o.state, 2)
		return
	}
	later := r.wantAll(o.later)
	if o.later == o.first+" replayed" && later.body != first.body {
		r.t.Errorf("got the replay %.50q, want %.50q", later.body, first.body)
	}
	if got := later.header.Get("Idempotency-Key"); got != r.key().ID {
		r.t.Errorf("got the echo %q, want %q", got, r.key().ID)
	}
	r.wantRecord(o.state, 1)
}

func testRefusals(r *rig) {
	r.listen(r.once(say(201, receipt)))
	r.storeDown.Store(true) // Any claim would now give 503.
	r.wantAll("403 tenant_missing", header("Account"))
	r.wantAll("400 idempotency_key_missing", key())
	r.wantAll("400 idempotency_key_malformed", key("a b"))
	r.wantAll("400 idempotency_key_malformed", key("a", "a"))
	r.wantAll("400 created_at_malformed", header("Operation-Created-At", "yesterday"))
	r.wantAll("410 older_than_window", header("Operation-Created-At", "2001-01-01T00:00:00Z"))
	r.wantAll("503 store_unavailable retry")
	r.wantRecord(dedupe.StateAbsent, 0)

	r.storeDown.Store(false)
	r.want("201", header("Operation-Created-At", time.Now().Format(time.RFC3339Nano)))
	r.wantAll("422 idempotency_key_reuse", body(`{"cents":1}`))
	r.wantAll("201", func(req *http.Request) { req.Header.Set("Account", rand.Text()) })
	r.wantRecord(dedupe.StateCompleted, 1+clients)
}

func testClientGone(r *rig) {
	ctx, hangUp := context.WithCancel(r.t.Context())
	defer hangUp()
	noticed := make(chan struct{})
	notice := sync.OnceFunc(func() { close(noticed) })
	h := r.once(func(http.ResponseWriter, *http.Request) { hangUp() }, r.waitFor(noticed), begin, say(201, receipt))
	r.listen(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		context.AfterFunc(req.Context(), notice)
		h.ServeHTTP(w, req)
	}))
	r.want("broken", func(req *http.Request) { *req = *req.WithContext(ctx) })
	r.wantAll("201 replayed")
	r.wantRecord(dedupe.StateCompleted, 1)
}
