package client_test

import (
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/adapters/http/client"
)

// patient returns a transport whose attempts do not depend on the machine's speed.
func patient(base http.RoundTripper) *client.Transport {
	return &client.Transport{Base: base, Attempts: 3, AttemptTimeout: time.Hour, Backoff: time.Nanosecond}
}

// The first attempt reuses a connection. If such a connection dies, net/http may repeat a request by itself.
func TestOnlyRequestsWithAKeyAreRepeated(t *testing.T) {
	t.Parallel()
	for header, want := range map[string]int32{"Request-Id": 1, "Idempotency-Key": 3, "X-Idempotency-Key": 3} {
		var posts atomic.Int32
		server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/drop" {
				posts.Add(1)
				panic(http.ErrAbortHandler)
			}
		}))
		transport := patient(server.Client().Transport)
		post(t.Context(), transport, server.URL, header)
		got := post(t.Context(), transport, server.URL+"/drop", header)
		server.Close()
		if got.err == nil || posts.Load() != want {
			t.Errorf("%s: got %+v after %d requests, want an error after %d", header, got, posts.Load(), want)
		}
	}
}

// If a reused connection dies, net/http repeats a request without a body by itself.
func TestHiddenRepeatLeavesADoubt(t *testing.T) {
	t.Parallel()
	var posts atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if posts.Add(1) == 2 {
			panic(http.ErrAbortHandler)
		}
		w.WriteHeader(http.StatusLocked)
	}))
	defer server.Close()
	transport := patient(server.Client().Transport)
	if got := post(t.Context(), transport, server.URL, "Idempotency-Key"); got.status != http.StatusLocked {
		t.Fatalf("got %+v, want 423", got)
	}
	req, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, server.URL, nil)
	req.Header.Set("Idempotency-Key", "k")
	resp, err := transport.RoundTrip(req)
	if err == nil {
		_ = resp.Body.Close()
	}
	if !errors.Is(err, client.ErrUnknown) {
		t.Errorf("got %v, want ErrUnknown", err)
	}
}

func TestLongResponseArrivesWhole(t *testing.T) {
	t.Parallel()
	want := strings.Repeat("receipt", 1<<19)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, want) }))
	defer server.Close()
	if got := post(t.Context(), patient(server.Client().Transport), server.URL, "Idempotency-Key"); got.body != want {
		t.Errorf("got %d bytes and %v, want %d bytes", len(got.body), got.err, len(want))
	}
}

func TestUntrustedCertificateIsNotRetried(t *testing.T) {
	t.Parallel()
	server := httptest.NewUnstartedServer(nil)
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	attempts := 0
	base := &http.Transport{Proxy: func(*http.Request) (*url.URL, error) {
		attempts++
		return nil, nil
	}}
	got := post(t.Context(), patient(base), server.URL, "Idempotency-Key")
	if got.err == nil || attempts != 1 {
		t.Errorf("got %+v after %d attempts, want an error after 1", got, attempts)
	}
}
