// Price measures a drawback of claimonce's guard against hidden HTTP retries. net/http may resend a request when the
// server closes its connection. Under AtMostOnce, a dedupe.Step blocks that retry because it could pay twice. As a
// result, some calls to a healthy provider do not complete. This program counts them.
//
// It runs for about two minutes and makes no assertions. In one run, idle timeouts left 30 of 2,000 calls with an
// unknown outcome, and GOAWAY frames left 25 of 1,600. With DisableKeepAlives, there were no unknown outcomes.
//
//	GOWORK=off go -C tests/clients run ./price
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/store/memstore"
)

// oneWayLatency is half of a round trip to the provider.
const oneWayLatency = 10 * time.Millisecond

// A measuredVariant is one of the client configurations that are compared.
type measuredVariant struct {
	recovery          dedupe.Recovery
	disableKeepAlives bool
}

func main() {
	for _, measure := range []func(measuredVariant) string{measureIdleTimeout, measureGoAway} {
		var all sync.WaitGroup
		for name, v := range map[string]measuredVariant{
			"retries allowed":            {dedupe.AtLeastOnce(), false},
			"guarded":                    {dedupe.AtMostOnce(), false},
			"guarded, DisableKeepAlives": {dedupe.AtMostOnce(), true},
		} {
			all.Go(func() { fmt.Printf("%s (%s)\n", measure(v), name) })
		}
		all.Wait()
	}
}

// measureIdleTimeout counts the incomplete calls to a server that closes idle connections after one second. The clients
// pause for about that long between calls.
func measureIdleTimeout(v measuredVariant) string {
	const workers, calls = 100, 20
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	server.Config.IdleTimeout = time.Second
	server.Start()
	defer server.Close()
	url := "http://" + startLatencyProxy(server)
	var lost atomic.Int32
	var all sync.WaitGroup
	for range workers {
		all.Go(func() {
			client := &http.Client{Transport: &http.Transport{DisableKeepAlives: v.disableKeepAlives}}
			for range calls {
				time.Sleep(time.Duration(min(rand.ExpFloat64(), 2) * float64(time.Second))) //nolint:gosec // Jitter.
				if runOneCallOperation(v.recovery, client, url) != nil {
					lost.Add(1)
				}
			}
		})
	}
	all.Wait()
	return fmt.Sprintf("idle timeout: %d of %d calls did not complete", lost.Load(), workers*calls)
}

// measureGoAway counts the incomplete calls to an HTTP/2 server that takes about 400 ms per call and sends a GOAWAY
// after every 50th call.
func measureGoAway(v measuredVariant) string {
	const workers, calls, callsPerGoAway = 16, 100, 50
	var served, lost atomic.Int32
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		time.Sleep(200*time.Millisecond + rand.N(400*time.Millisecond)) //nolint:gosec // Jitter.
		if served.Add(1)%callsPerGoAway == 0 {
			w.Header().Set("Connection", "close")
		}
	}))
	server.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()
	if transport, ok := server.Client().Transport.(*http.Transport); ok {
		transport.DisableKeepAlives = v.disableKeepAlives
	}
	url := "https://" + startLatencyProxy(server)
	var all sync.WaitGroup
	for range workers {
		all.Go(func() {
			for range calls {
				if runOneCallOperation(v.recovery, server.Client(), url) != nil {
					lost.Add(1)
				}
			}
		})
	}
	all.Wait()
	return fmt.Sprintf("%d GOAWAYs: %d of %d calls did not complete",
		served.Load()/callsPerGoAway, lost.Load(), workers*calls)
}

// runOneCallOperation runs an operation with a single step, which posts to url.
func runOneCallOperation(recovery dedupe.Recovery, client *http.Client, url string) error {
	deduper, err := dedupe.NewClient(memstore.New(), dedupe.Config{Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		log.Fatal(err)
	}
	_, err = dedupe.Do(context.Background(), deduper, dedupe.Key{Operation: "pay", ID: "p-1"}, []byte("{}"), recovery,
		func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return dedupe.Step(ctx, op, "pay", func(ctx context.Context, key string) (string, error) {
				return "id", postWithIdempotencyKey(ctx, client, url, key)
			})
		})
	return err
}

// postWithIdempotencyKey sends a POST with an Idempotency-Key header, which allows net/http to retry it.
func postWithIdempotencyKey(ctx context.Context, client *http.Client, url, key string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader("{}"))
	if err != nil {
		return err
	}
	req.Header.Set("Idempotency-Key", key)
	resp, err := client.Do(req)
	if err == nil {
		_, _ = io.Copy(io.Discard, resp.Body)
		_ = resp.Body.Close()
	}
	return provider.Error(ctx, resp, err)
}

// startLatencyProxy starts a TCP proxy to server that adds latency in both directions, and returns its address.
func startLatencyProxy(server *httptest.Server) string {
	listener, err := new(net.ListenConfig).Listen(context.Background(), "tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	go func() {
		for {
			near, err := listener.Accept()
			if err != nil {
				return
			}
			far, err := new(net.Dialer).DialContext(context.Background(), "tcp", server.Listener.Addr().String())
			if err != nil {
				_ = near.Close()
				return
			}
			go copyWithDelay(near, far)
			go copyWithDelay(far, near)
		}
	}()
	return listener.Addr().String()
}

// copyWithDelay copies from one connection to another, delaying both the data and the final close by oneWayLatency.
func copyWithDelay(to, from net.Conn) {
	type packet struct {
		due  time.Time
		data []byte
	}
	line := make(chan packet, 100)
	go func() {
		for p := range line {
			time.Sleep(time.Until(p.due))
			_, _ = to.Write(p.data)
		}
		_ = to.Close()
	}()
	defer close(line)
	for {
		data := make([]byte, 4096)
		n, err := from.Read(data)
		line <- packet{time.Now().Add(oneWayLatency), data[:n]}
		if err != nil {
			return
		}
	}
}
