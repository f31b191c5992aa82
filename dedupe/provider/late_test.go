package provider_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"net/url"
	"syscall"
	"testing"

	"github.com/claimonce/claimonce/dedupe/provider"
)

// abandon starts a payment request and returns while it is still dialing, like a circuit breaker that times out. The
// returned function unblocks the dial and waits for the request to finish.
func (b *bank) abandon(ctx context.Context) (finish func()) {
	dialing, goOn, done := make(chan struct{}, 1), make(chan struct{}), make(chan struct{})
	transport := b.Client().Transport.(*http.Transport)
	transport.CloseIdleConnections()
	transport = transport.Clone()
	transport.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		dialing <- struct{}{}
		<-goOn
		return b.dial(ctx, network, address)
	}
	b.Client().Transport = transport
	go func() {
		defer close(done)
		_ = b.pay(ctx, "pay/200")
	}()
	<-dialing
	return func() {
		close(goOn)
		<-done
	}
}

func TestAbandonedRequestLeavesOutcomeUnknown(t *testing.T) {
	t.Parallel()
	for name, gaveUp := range map[string]error{
		"a circuit breaker":              errors.New("the breaker timed out"),
		"a timeout":                      context.DeadlineExceeded,
		"an error on another connection": &net.OpError{Op: "read", Err: io.EOF},
	} {
		onBothProtocols(t, name, func(t *testing.T, b *bank) {
			var finish func()
			r := inStep(t, func(ctx context.Context) error {
				finish = b.abandon(context.WithoutCancel(ctx))
				return provider.Error(ctx, nil, gaveUp)
			})
			finish()
			b.want(t, r.State, inDoubt, 1)
		})
	}
}

func TestDialErrorProvesRequestWasNotSent(t *testing.T) {
	t.Parallel()
	refused := &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	for _, failure := range []error{refused, &net.DNSError{}, &net.OpError{Op: "proxyconnect", Err: refused}} {
		transport := &http.Transport{
			DialContext: func(context.Context, string, string) (net.Conn, error) { return nil, failure },
		}
		r := inStep(t, func(ctx context.Context) error {
			req := httptest.NewRequestWithContext(ctx, http.MethodPost, "https://bank.test", nil)
			resp, err := transport.RoundTrip(req) //nolint:bodyclose // There is no response.
			return provider.Error(ctx, resp, fmt.Errorf("bank: %w", err))
		})
		if r.State != notStarted || !r.Unavailable {
			t.Errorf("%v: got %v and unavailable %t, want %v and true", failure, r.State, r.Unavailable, notStarted)
		}
	}
}

func TestRequestSentAfterClassificationLeavesOutcomeUnknown(t *testing.T) {
	t.Parallel()
	onBothProtocols(t, "the late request gets a response", func(t *testing.T, b *bank) {
		r := inStep(t, func(ctx context.Context) error {
			finish := b.abandon(ctx)
			defer finish()
			// If a circuit breaker sits inside the transport, http.Client wraps its error in a url.Error.
			return provider.Error(ctx, nil, &url.Error{Op: "Post", Err: errors.New("the breaker timed out")})
		})
		b.want(t, r.State, inDoubt, 1)
	})
}

// A request may fail before it gets a connection or writes its headers. In neither case may the step close a shared
// connection after it has returned.
func TestFinishedStepLeavesSharedConnectionOpen(t *testing.T) {
	t.Parallel()
	for _, calls := range []string{"200", "dead.test", "200 200"} {
		t.Run(calls, func(t *testing.T) {
			t.Parallel()
			b, audit := newBank(t, 2), newBank(t, 1)
			b.refuses.Store(true) // From now on, only the existing connection can reach the bank.
			var kept func() context.Context
			inStep(t, func(ctx context.Context) error {
				kept = func() context.Context { return context.WithoutCancel(ctx) }
				return b.pay(ctx, calls)
			})
			if err := errors.Join(audit.pay(kept(), "200"), b.pay(kept(), "200")); err != nil {
				t.Errorf("after the step: %v", err)
			}
		})
	}
}

// If the application reuses one ClientTrace, httptrace merges every step's hooks into it. The hooks of earlier steps
// must not block later requests.
func TestSharedTraceDoesNotBlockLaterSteps(t *testing.T) {
	t.Parallel()
	onBothProtocols(t, "three steps", func(t *testing.T, b *bank) {
		shared := &httptrace.ClientTrace{}
		for i := range 3 {
			r := inStep(t, func(ctx context.Context) error {
				return b.pay(httptrace.WithClientTrace(ctx, shared), "pay/200")
			})
			if r.State != paid {
				t.Errorf("step %d: got %v (%s), want %v", i, r.State, r.Record.Reason, paid)
			}
		}
	})
}

// A token source may retain the context of the first step that used it and refresh tokens with that context later.
func TestContextThatOutlivesItsStepStillFetchesTokens(t *testing.T) {
	t.Parallel()
	onBothProtocols(t, "three renewals", func(t *testing.T, login *bank) {
		var renew func() error
		inStep(t, func(ctx context.Context) error {
			renew = func() error { return login.pay(context.WithoutCancel(ctx), "200") }
			return renew()
		})
		for i := range 3 {
			if err := renew(); err != nil {
				t.Errorf("renewal %d: %v", i, err)
			}
		}
	})
}

// A client may retain the context of the first step that used it. That step's request counts must not be used to
// classify a later request.
func TestErrorWithFinishedStepContextIsInconclusive(t *testing.T) {
	t.Parallel()
	for first, later := range map[string]string{"dead.test": "pay/cut", "200": "pay/504 429"} {
		onBothProtocols(t, later, func(t *testing.T, b *bank) {
			var pay func(calls string) error
			inStep(t, func(ctx context.Context) error {
				pay = func(calls string) error { return b.pay(context.WithoutCancel(ctx), calls) }
				return pay(first)
			})
			b.Client().CloseIdleConnections() // net/http does not retry automatically on a new connection.
			r := inStep(t, func(context.Context) error { return pay(later) })
			b.want(t, r.State, inDoubt, 1)
		})
	}
}
