package clients_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"sync"
	"syscall"
	"testing"

	"github.com/stripe/stripe-go/v85"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/store"
)

// net/http retries a request that has an idempotency key if a reused connection breaks. When a second idle connection
// is available, the retry races with the cancellation that is meant to block it.
func TestTransportRetryOnIdleConnectionIsBlocked(t *testing.T) {
	t.Parallel()
	for range 50 {
		wantNoRetry(t, func() (*bank, call) {
			b := newBank(t, 1, cut)
			var arrived, ended sync.WaitGroup
			arrived.Add(2)
			b.routes.HandleFunc("/meet", func(http.ResponseWriter, *http.Request) {
				arrived.Done()
				arrived.Wait()
			})
			for range 2 {
				ended.Go(func() { _ = post(t.Context(), b.Client(), b.URL+"/meet") })
			}
			ended.Wait()
			return b, func(ctx context.Context) error { return post(ctx, retrying(b.Client()), b.URL) }
		})
	}
}

func TestRedirectToTheSameHostIsBlocked(t *testing.T) {
	t.Parallel()
	onBothProtocols(t, "307", func(t *testing.T, protocol int) {
		wantNoRetry(t, func() (*bank, call) {
			b := newBank(t, protocol, status(307, "Location", "/v2"))
			return b, func(ctx context.Context) error { return post(ctx, b.Client(), b.URL) }
		})
	})
	onBothProtocols(t, "303", func(t *testing.T, protocol int) {
		b := newBank(t, protocol, status(303, "Location", "/receipt"))
		b.want(t, guarded(t, func(ctx context.Context) error { return post(ctx, b.Client(), b.URL) }), unknown, 1)
	})
}

func TestBlockedRetryDoesNotAffectOtherStepsOnHTTP2Connection(t *testing.T) {
	t.Parallel()
	b := newBank(t, 2, status(500))
	arrived, stopped := make(chan struct{}), make(chan struct{})
	b.routes.HandleFunc("/slow", func(http.ResponseWriter, *http.Request) {
		close(arrived)
		<-stopped
	})
	neighbour := make(chan store.State)
	go func() {
		neighbour <- guarded(t, func(ctx context.Context) error { return post(ctx, b.Client(), b.URL+"/slow") })
	}()
	<-arrived
	got := guarded(t, func(ctx context.Context) error { return post(ctx, retrying(b.Client()), b.URL) })
	close(stopped)
	if state := <-neighbour; state != completed {
		t.Errorf("the other step: got %v, want %v", state, completed)
	}
	b.want(t, got, unknown, 1)
}

// throughProxy returns a client that tunnels all requests through a single CONNECT proxy.
func throughProxy(t *testing.T, b *bank) *http.Client {
	t.Helper()
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		server, err := new(net.Dialer).DialContext(r.Context(), "tcp", r.Host)
		if err != nil {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		client, _, _ := http.NewResponseController(w).Hijack()
		_, _ = io.WriteString(client, "HTTP/1.1 200 OK\r\n\r\n")
		go func() {
			_, _ = io.Copy(server, client)
			_ = server.Close()
		}()
		_, _ = io.Copy(client, server)
		_ = client.Close()
	}))
	t.Cleanup(proxy.Close)
	transport := b.Client().Transport.(*http.Transport)
	transport.Proxy = http.ProxyURL(&url.URL{Scheme: "http", Host: proxy.Listener.Addr().String()})
	return b.Client()
}

func TestRetriesAreDetectedThroughAProxy(t *testing.T) {
	t.Parallel()
	for name, first := range map[string]http.HandlerFunc{
		"a retry": status(500), "a retry in a new tunnel": status(500, "Connection", "close"),
	} {
		onBothProtocols(t, name, func(t *testing.T, protocol int) {
			wantNoRetry(t, func() (*bank, call) {
				b := newBank(t, protocol, first)
				client := retrying(throughProxy(t, b))
				return b, func(ctx context.Context) error { return post(ctx, client, b.URL) }
			})
		})
	}
	onBothProtocols(t, "a token from another host", func(t *testing.T, protocol int) {
		login, b := newBank(t, protocol, nil), newBank(t, protocol, nil)
		client := throughProxy(t, b)
		got := guarded(t, func(ctx context.Context) error {
			if err := post(provider.ReadOnly(ctx), client, login.URL+"/token"); err != nil {
				return err
			}
			return post(ctx, client, b.URL)
		})
		b.want(t, got, completed, 1)
	})
}

// The HTTP/2 transport retries a request after any of these frames, and httptrace does not reveal which one caused the
// retry.
func TestRetryAfterHTTP2ResetOrGoAwayIsBlocked(t *testing.T) {
	t.Parallel()
	for name, first := range map[string]func(*http2.Framer, uint32) error{
		"PROTOCOL_ERROR": func(f *http2.Framer, id uint32) error { return f.WriteRSTStream(id, http2.ErrCodeProtocol) },
		"REFUSED_STREAM": func(f *http2.Framer, id uint32) error {
			return f.WriteRSTStream(id, http2.ErrCodeRefusedStream)
		},
		"GOAWAY": func(f *http2.Framer, _ uint32) error { return f.WriteGoAway(0, http2.ErrCodeNo, nil) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			wantNoRetry(t, func() (*bank, call) {
				b := &bank{Server: httptest.NewUnstartedServer(nil)}
				b.EnableHTTP2 = true
				b.Config.TLSNextProto = map[string]func(*http.Server, *tls.Conn, http.Handler){
					"h2": func(_ *http.Server, c *tls.Conn, _ http.Handler) { b.serveFrames(c, first) },
				}
				b.StartTLS()
				return b, func(ctx context.Context) error {
					defer b.CloseClientConnections() // Close would wait for serveFrames.
					return postWith(ctx, b.Client(), b.URL, http.Header{})
				}
			})
		})
	}
}

// serveFrames serves raw HTTP/2 and counts each request as a payment. It answers the first request by calling first,
// and all later ones with status 200.
func (b *bank) serveFrames(c net.Conn, first func(*http2.Framer, uint32) error) {
	var ok bytes.Buffer
	_ = hpack.NewEncoder(&ok).WriteField(hpack.HeaderField{Name: ":status", Value: "200"})
	_, _ = io.CopyN(io.Discard, c, int64(len(http2.ClientPreface)))
	frames := http2.NewFramer(c, c)
	_ = frames.WriteSettings()
	for {
		frame, err := frames.ReadFrame()
		if err != nil {
			return
		}
		switch header := frame.Header(); {
		case header.Type != http2.FrameHeaders:
		case b.payments.Add(1) == 1:
			_ = first(frames, header.StreamID)
		default:
			_ = frames.WriteHeaders(http2.HeadersFrameParam{
				StreamID: header.StreamID, BlockFragment: ok.Bytes(), EndHeaders: true, EndStream: true,
			})
		}
	}
}

// provider.Error needs the underlying transport error, so each SDK must preserve that error across its retries.
func TestRefusedConnectionIsRetryable(t *testing.T) {
	t.Parallel()
	refuse := func(context.Context, string, string) (net.Conn, error) {
		return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	}
	client := &http.Client{Transport: &http.Transport{DialContext: refuse}}
	cfg := awsConfig(nil)
	cfg.HTTPClient = client
	payments := stripe.NewClient("sk_test_x", stripe.WithBackends(stripe.NewBackendsWithConfig(&stripe.BackendConfig{
		HTTPClient: client, LeveledLogger: &stripe.LeveledLogger{Level: stripe.LevelNull},
	})))
	for name, pay := range map[string]call{
		"go-retryablehttp": func(ctx context.Context) error { return post(ctx, retrying(client), "https://bank.test") },
		"the AWS SDK":      func(ctx context.Context) error { return provider.Error(ctx, nil, purge(cfg)(ctx)) },
		"stripe-go": func(ctx context.Context) error {
			_, err := payments.V1Refunds.Create(ctx, &stripe.RefundCreateParams{Charge: new("ch_1")})
			return provider.Error(ctx, nil, err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if got := guarded(t, pay); got != store.StateRetryable {
				t.Errorf("got %v, want %v", got, store.StateRetryable)
			}
		})
	}
}
