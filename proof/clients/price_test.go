package clients_test

import (
	"context"
	"flag"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

// These measurements count the calls to a healthy provider that don't complete. They depend on real time, so they
// assert nothing. docs/providers.md has their figures.
//
//	GOWORK=off go test -v -run Price -parallel 3 -args -price
var price = flag.Bool("price", false, "measure how many healthy calls become unknown; takes two minutes")

// oneWay is half of a round trip to the provider.
const oneWay = 10 * time.Millisecond

// A setting is one column of a measurement.
type setting struct {
	recovery          dedupe.Recovery
	disableKeepAlives bool
}

func inEachSetting(t *testing.T, f func(t *testing.T, s setting)) {
	t.Helper()
	if !*price {
		t.Skip("a measurement: pass -price")
	}
	for name, s := range map[string]setting{
		"retries allowed":            {dedupe.AtLeastOnce(), false},
		"guarded":                    {dedupe.AtMostOnce(), false},
		"guarded, DisableKeepAlives": {dedupe.AtMostOnce(), true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f(t, s)
		})
	}
}

// The server closes a connection after one idle second, and the pauses between calls are about as long.
func TestPriceOfAnIdleTimeout(t *testing.T) {
	inEachSetting(t, func(t *testing.T, s setting) {
		const workers, calls = 100, 20
		server := httptest.NewUnstartedServer(answer("{}"))
		server.Config.IdleTimeout = time.Second
		server.Start()
		t.Cleanup(server.Close)
		url := "http://" + farAway(t, server)
		var lost atomic.Int32
		var all sync.WaitGroup
		for range workers {
			all.Go(func() {
				client := &http.Client{Transport: &http.Transport{DisableKeepAlives: s.disableKeepAlives}}
				pay := func(ctx context.Context) error { return post(ctx, client, url) }
				for range calls {
					time.Sleep(time.Duration(min(rand.ExpFloat64(), 2) * float64(time.Second)))
					if inStep(t, s.recovery, pay) != completed {
						lost.Add(1)
					}
				}
			})
		}
		all.Wait()
		t.Logf("%d of %d calls did not complete", lost.Load(), workers*calls)
	})
}

// The server needs about 400 ms for a call, and ends its connection gracefully after every fiftieth call.
func TestPriceOfGoAway(t *testing.T) {
	inEachSetting(t, func(t *testing.T, s setting) {
		const workers, calls, callsPerGoAway = 16, 100, 50
		var served, lost atomic.Int32
		b := newBank(t, 2, nil)
		b.routes.HandleFunc("/slow", func(w http.ResponseWriter, _ *http.Request) {
			time.Sleep(200*time.Millisecond + rand.N(400*time.Millisecond))
			if served.Add(1)%callsPerGoAway == 0 {
				w.Header().Set("Connection", "close")
			}
		})
		b.Client().Transport.(*http.Transport).DisableKeepAlives = s.disableKeepAlives
		url := "https://" + farAway(t, b.Server) + "/slow"
		pay := func(ctx context.Context) error { return post(ctx, b.Client(), url) }
		var all sync.WaitGroup
		for range workers {
			all.Go(func() {
				for range calls {
					if inStep(t, s.recovery, pay) != completed {
						lost.Add(1)
					}
				}
			})
		}
		all.Wait()
		t.Logf("%d of %d calls did not complete, with %d GOAWAYs",
			lost.Load(), workers*calls, served.Load()/callsPerGoAway)
	})
}

// farAway returns an address that reaches the server with a delay in each direction.
func farAway(t *testing.T, server *httptest.Server) string {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })
	go func() {
		for {
			near, err := listener.Accept()
			if err != nil {
				return
			}
			far, err := new(net.Dialer).DialContext(t.Context(), "tcp", server.Listener.Addr().String())
			if err != nil {
				_ = near.Close()
				return
			}
			go delay(near, far)
			go delay(far, near)
		}
	}()
	return listener.Addr().String()
}

// delay copies from one connection to another. Each byte, and the end, arrives oneWay later.
func delay(to, from net.Conn) {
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
		line <- packet{time.Now().Add(oneWay), data[:n]}
		if err != nil {
			return
		}
	}
}
