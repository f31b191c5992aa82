package doctest_test

import (
	"context"
	"net"
	"net/http"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/store/memstore"
)

const (
	fleetWorkers  = 3
	fleetPayments = 4 // fewer than a burst, so that each lost request waits only for MaxSearchLag
)

// runFleet sends each of several refunds twice, and lets several workers compete for them for four hours. It calls
// newHandler once for each worker, and returns the number of messages that were not acknowledged.
func runFleet(t *testing.T, recovery dedupe.Recovery, newHandler func() consumer.Handler) (unfinished int) {
	t.Helper()
	q, records := memqueue.New(memqueue.Config{}), memstore.New()
	for i := range fleetPayments {
		m := memqueue.Message{
			Attributes: map[string]string{"Idempotency-Key": "refund-" + strconv.Itoa(i)},
			Body:       []byte(`{"charge":"ch_` + strconv.Itoa(i) + `","cents":4200}`),
		}
		q.Send(m, m)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Hour)
	defer cancel()
	var workers sync.WaitGroup
	for range fleetWorkers {
		cfg := consumer.Config{
			Operation: "refund", Source: q.Source(), Store: records, Handler: newHandler(), Recovery: recovery,
		}
		workers.Go(func() {
			if err := consumer.Run(ctx, cfg); err != nil {
				t.Error(err)
			}
		})
	}
	workers.Wait()
	return q.Len() + len(q.DeadLetters())
}

// pipeClient returns the providers' HTTP client, connected to h in memory. A step observes its requests as it would on
// a network, and a fake clock can still advance.
func pipeClient(t *testing.T, h http.Handler) *http.Client {
	t.Helper()
	listener := pipeListener{conns: make(chan net.Conn), closed: make(chan struct{})}
	server := &http.Server{Handler: h, ReadHeaderTimeout: time.Minute}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })
	client := provider.NewHTTPClient()
	transport, ok := client.Transport.(*http.Transport)
	if !ok {
		t.Fatalf("got a transport of type %T, want *http.Transport", client.Transport)
	}
	transport.Proxy = nil
	transport.DialContext = func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		listener.conns <- far
		return near, nil
	}
	return client
}

type pipeListener struct {
	conns  chan net.Conn
	closed chan struct{}
}

func (l pipeListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l pipeListener) Close() error {
	close(l.closed)
	return nil
}

func (pipeListener) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)} }
