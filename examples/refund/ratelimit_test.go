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
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/store/memstore"
)

// If a 429 left the outcome unknown, each rejected refund would wait for the default MaxSearchLag of an hour.
func TestBare429DelaysRefundsOnlyBySeconds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const refunds, perSecond = 200, 5
		var mu sync.Mutex
		fake, requests := &fakeBank{}, map[int64]int{} // by second
		client := inMemoryClient(func(w http.ResponseWriter, r *http.Request) {
			second := time.Now().Unix()
			mu.Lock()
			requests[second]++
			isOverLimit := requests[second] > perSecond
			mu.Unlock()
			switch {
			case isOverLimit:
				w.WriteHeader(http.StatusTooManyRequests)
			case r.Method == http.MethodGet:
				fake.search(w, r)
			default:
				time.Sleep(200 * time.Millisecond)
				fake.pay(w, r)
			}
		})
		took := drain(t, config(bank{"http://bank.invalid", client.Do}), refunds)
		t.Logf("%d refunds took %v", refunds, took)
		distinct := len(slices.Compact(slices.Sorted(slices.Values(fake.paid))))
		if took > time.Minute || fake.payments() != refunds || distinct != refunds {
			t.Errorf("got %d payments for %d refunds after %v, want %d within a minute",
				fake.payments(), distinct, took, refunds)
		}
	})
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
