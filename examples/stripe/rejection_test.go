package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stripe/stripe-go/v85"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/store/memstore"
)

// These tests run the example's own configuration in fake time, so an unknown outcome waits for the default
// MaxSearchLag of an hour.

// A rejectingStripe rejects some requests for refunds. It ignores idempotency keys, so that every repeat shows.
type rejectingStripe struct {
	status    int
	body      string
	perSecond int           // if set, it rejects the requests that exceed this rate
	lasts     time.Duration // it rejects every request for this long
	pays      bool          // it makes the refund even if it rejects the request

	mu       sync.Mutex
	start    time.Time
	requests map[int64]int     // by second
	refunds  map[string]string // the refund's JSON, by charge
	payments int
}

func (s *rejectingStripe) serve(w http.ResponseWriter, r *http.Request) {
	charge, second := r.FormValue("charge"), time.Now().Unix()
	time.Sleep(100 * time.Millisecond)
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.Method == http.MethodGet {
		fmt.Fprintf(w, `{"object":"list","data":[%s],"has_more":false}`, s.refunds[charge])
		return
	}
	s.requests[second]++
	rejects := time.Since(s.start) < s.lasts || s.perSecond > 0 && s.requests[second] > s.perSecond
	if !rejects || s.pays {
		s.payments++
		s.refunds[charge] = fmt.Sprintf(`{"id":"re_1","metadata":{%q:%q}}`, keyField, r.Header.Get("Idempotency-Key"))
	}
	if rejects {
		http.Error(w, s.body, s.status)
		return
	}
	fmt.Fprint(w, s.refunds[charge])
}

// wantPaidOnce checks that n refunds are each paid once within five minutes.
func (s *rejectingStripe) wantPaidOnce(t *testing.T, n int) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s.start, s.requests, s.refunds = time.Now(), map[int64]int{}, map[string]string{}
		backends := stripe.NewBackendsWithConfig(&stripe.BackendConfig{
			URL: new("http://stripe.invalid"), HTTPClient: inMemoryClient(s.serve), MaxNetworkRetries: stripe.Int64(0),
			LeveledLogger: &stripe.LeveledLogger{Level: stripe.LevelNull},
		})
		took := drain(t, config(refunds{stripe.NewClient(secret, stripe.WithBackends(backends))}), n)
		if took > 5*time.Minute || s.payments != n || len(s.refunds) != n {
			t.Errorf("got %d payments for %d refunds after %v, want %d within five minutes",
				s.payments, len(s.refunds), took, n)
		}
	})
}

func TestStripesRejectionsDoNotWaitForTheSearch(t *testing.T) {
	t.Parallel()
	const body = `{"error":{"type":"invalid_request_error"}}`
	for name, s := range map[string]*rejectingStripe{
		"a rate limit":             {status: http.StatusTooManyRequests, body: body, perSecond: 25},
		"an expired key":           {status: http.StatusUnauthorized, body: body, lasts: time.Minute},
		"a key without permission": {status: http.StatusForbidden, body: body, lasts: time.Minute},
	} {
		t.Run(name, func(t *testing.T) { s.wantPaidOnce(t, 300) })
	}
}

func TestFirewalls403AfterARefundIsNotResent(t *testing.T) {
	t.Parallel()
	for _, body := range []string{"<h1>Forbidden</h1>", `{"message":"Forbidden"}`, `{"error":{"message":"Blocked"}}`} {
		s := &rejectingStripe{status: http.StatusForbidden, body: body, lasts: time.Minute, pays: true}
		t.Run(body, func(t *testing.T) { s.wantPaidOnce(t, 1) })
	}
}

// inMemoryClient returns a client that reaches handler without a socket, so that a test can use fake time.
func inMemoryClient(handler http.HandlerFunc) *http.Client {
	dial := func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go func() {
			defer func() { _ = server.Close() }()
			req, err := http.ReadRequest(bufio.NewReader(server))
			if err != nil {
				return
			}
			w := httptest.NewRecorder()
			handler(w, req)
			_, _ = io.Copy(io.Discard, req.Body)
			_, _ = fmt.Fprintf(server, "HTTP/1.1 %d\r\nContent-Length: %d\r\n\r\n%s", w.Code, w.Body.Len(), w.Body)
		}()
		return client, nil
	}
	return &http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
}

// drain runs a worker until it has settled n refunds, or for three hours, and returns how long it ran.
func drain(t *testing.T, cfg consumer.Config, n int) time.Duration {
	t.Helper()
	q, start := memqueue.New(memqueue.Config{}), time.Now()
	for i := range n {
		q.Send(memqueue.Message{
			Attributes: map[string]string{"Idempotency-Key": fmt.Sprint("refund-", i)},
			Body:       fmt.Appendf(nil, `{"charge":"ch_%d","cents":1}`, i),
		})
	}
	ctx, stop := context.WithTimeout(t.Context(), 3*time.Hour)
	defer stop()
	cfg.Source, cfg.Store, cfg.Logger = q.Source(), memstore.New(), slog.New(slog.DiscardHandler)
	cfg.Observe = func(context.Context, consumer.Event) {
		if q.Len() == 0 {
			stop()
		}
	}
	if err := consumer.Run(ctx, cfg); err != nil {
		t.Fatal(err)
	}
	return time.Since(start)
}
