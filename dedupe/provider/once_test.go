package provider_test

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"net/http/httputil"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
)

// pay makes the space-separated calls and classifies the result of the last one with provider.Error.
func (b *bank) pay(ctx context.Context, calls string) error {
	resp, err := b.calls(ctx, calls) //nolint:bodyclose // post closes the body.
	return provider.Error(ctx, resp, err)
}

// want checks the state and the number of payments. It closes the server first so that in-flight requests are counted.
func (b *bank) want(t *testing.T, got, want store.State, payments int32) {
	t.Helper()
	b.Close()
	if paid := b.payments.Load(); got != want || paid != payments {
		t.Errorf("got %v after %d payments, want %v after %d", got, paid, want, payments)
	}
}

func TestSecondRequestIsBlockedWithActionableReason(t *testing.T) {
	t.Parallel()
	for name, effect := range map[string]func(context.Context, *bank) error{
		"a retry":    func(ctx context.Context, b *bank) error { return b.pay(ctx, "pay/504 pay/200") },
		"a redirect": func(ctx context.Context, b *bank) error { return b.pay(ctx, "pay/307") },
		"a retry on a new connection": func(ctx context.Context, b *bank) error {
			return b.pay(ctx, "pay/504 reconnect pay/200")
		},
		"a client that ignores cancellation": func(ctx context.Context, b *bank) error {
			return b.pay(context.WithoutCancel(ctx), "pay/504 pay/200")
		},
		"a failover to another host": func(ctx context.Context, b *bank) error {
			return errors.Join(b.pay(ctx, "pay/504"), newBank(t, 1).pay(ctx, "pay/200"))
		},
		"a step that ignores the error": func(ctx context.Context, b *bank) error {
			_ = b.pay(ctx, "pay/504 pay/200")
			return nil
		},
		"a step that reports the error as a decline": func(ctx context.Context, b *bank) error {
			_ = b.pay(ctx, "pay/504 pay/200")
			return dedupe.Permanent(errors.New(strings.Repeat("no ", 100)))
		},
	} {
		onBothProtocols(t, name, func(t *testing.T, b *bank) {
			r := inStep(t, func(ctx context.Context) error { return effect(ctx, b) })
			b.want(t, r.State, inDoubt, 1)
			for _, want := range []string{
				"a second HTTP request", "provider.NewHTTPClient", "retries, failovers", "provider.ReadOnly",
			} {
				if !strings.Contains(r.Record.Reason, want) {
					t.Errorf("got reason %q, want it to contain %q", r.Record.Reason, want)
				}
			}
		})
	}
}

func TestConcurrentRequestsPayAtMostOnce(t *testing.T) {
	t.Parallel()
	onBothProtocols(t, "four at once", func(t *testing.T, b *bank) {
		r := inStep(t, func(ctx context.Context) error {
			var all sync.WaitGroup
			for range 4 {
				all.Go(func() { _ = b.pay(ctx, "pay/200") })
			}
			all.Wait()
			return nil
		})
		b.Close()
		if paid := b.payments.Load(); paid > 1 || r.State != inDoubt {
			t.Errorf("got %v after %d payments, want %v after at most one", r.State, paid, inDoubt)
		}
	})
}

// Go's HTTP/2 client retries any request whose stream is reset with PROTOCOL_ERROR, even a POST without an idempotency
// key.
func TestResetStreamIsNotSentAgain(t *testing.T) {
	t.Parallel()
	b := &bank{Server: httptest.NewUnstartedServer(nil)}
	b.EnableHTTP2 = true
	b.Config.TLSNextProto = map[string]func(*http.Server, *tls.Conn, http.Handler){"h2": b.payAndReset}
	b.StartTLS()
	r := inStep(t, func(ctx context.Context) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, b.URL, strings.NewReader("4200"))
		if err != nil {
			return err
		}
		resp, err := b.Client().Do(req)
		if err == nil {
			_ = resp.Body.Close()
		}
		return provider.Error(ctx, resp, err)
	})
	b.CloseClientConnections()
	b.want(t, r.State, inDoubt, 1)
}

// payAndReset is a minimal HTTP/2 server that counts every request as a payment. It resets the first stream and
// responds normally to the rest. See RFC 9113 for the frame format.
func (b *bank) payAndReset(_ *http.Server, c *tls.Conn, _ http.Handler) {
	const (
		prefaceSize                  = 24
		headers, reset, settings     = 1, 3, 4 // frame types
		endOfAll, status200, illegal = 5, 0x88, 1
	)
	write := func(kind, flags byte, stream []byte, payload ...byte) {
		frame := append([]byte{0, 0, byte(len(payload)), kind, flags}, stream...)
		_, _ = c.Write(append(frame, payload...))
	}
	_, _ = io.CopyN(io.Discard, c, prefaceSize)
	write(settings, 0, make([]byte, 4))
	for {
		var head [9]byte
		if _, err := io.ReadFull(c, head[:]); err != nil {
			return
		}
		_, _ = io.CopyN(io.Discard, c, int64(head[1])<<8|int64(head[2]))
		switch kind, stream := head[3], head[5:]; {
		case kind != headers:
		case b.payments.Add(1) == 1:
			write(reset, 0, stream, 0, 0, 0, illegal)
		default:
			write(headers, endOfAll, stream, status200)
		}
	}
}

func TestOnlySameKeyOrAtLeastOnceAllowsRepeatedRequest(t *testing.T) {
	t.Parallel()
	find := func(context.Context, reconcile.Query) (string, bool, error) { return "", false, nil }
	mixed := reconcile.Lookup(time.Minute, reconcile.SameKey("keyed", time.Hour), reconcile.Step("pay", find))
	for name, c := range map[string]struct {
		recovery dedupe.Recovery
		step     string
		want     store.State
		requests int32
	}{
		"AtLeastOnce":                   {dedupe.AtLeastOnce(), "pay", paid, 2},
		"SameKey":                       {dedupe.SameKey(time.Hour), "pay", paid, 2},
		"AtMostOnce":                    {dedupe.AtMostOnce(), "pay", inDoubt, 1},
		"a step with a lookup function": {mixed, "pay", inDoubt, 1},
		"a SameKey step within Lookup":  {mixed, "keyed", paid, 2},
		"a SameKey step in a loop":      {mixed, "keyed/7", paid, 2},
	} {
		onBothProtocols(t, name, func(t *testing.T, b *bank) {
			client := dedupetest.NewClient(t, dedupetest.NewMapStore(), c.recovery, dedupe.Config{})
			r := dedupetest.ClaimAndRunHandler(t, client, func(ctx context.Context, op *dedupe.Operation) error {
				_, err := dedupe.Step(ctx, op, c.step, func(ctx context.Context, _ string) (string, error) {
					return "id", b.pay(ctx, "pay/504 pay/200")
				})
				return err
			})
			b.want(t, r.State, c.want, c.requests)
		})
	}
}

func TestReadOnlyRequestsAreNeitherCountedNorBlocked(t *testing.T) {
	t.Parallel()
	for calls, want := range map[string]store.State{"pay/200": paid, "402": declined, "dead.test": notStarted} {
		onBothProtocols(t, calls, func(t *testing.T, b *bank) {
			r := inStep(t, func(ctx context.Context) error {
				if err := b.pay(provider.ReadOnly(ctx), "503 200"); err != nil {
					t.Errorf("before the payment: %v", err)
				}
				if err := b.pay(ctx, calls); err != nil {
					return err
				}
				return b.pay(provider.ReadOnly(ctx), "200")
			})
			b.want(t, r.State, want, int32(strings.Count(calls, "pay")))
		})
	}
}

func TestStatusOfReadOnlyRequestIsInconclusive(t *testing.T) {
	t.Parallel()
	onBothProtocols(t, "a payment mistakenly marked ReadOnly", func(t *testing.T, b *bank) {
		r := inStep(t, func(ctx context.Context) error { return b.pay(provider.ReadOnly(ctx), "pay/504 429") })
		b.want(t, r.State, inDoubt, 1)
	})
}

func TestApplicationTraceHooksSeeEachRequest(t *testing.T) {
	t.Parallel()
	traced := func(ctx context.Context, n *atomic.Int32) context.Context {
		return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotFirstResponseByte: func() { n.Add(1) }})
	}
	onBothProtocols(t, "a token, a payment and its retry", func(t *testing.T, b *bank) {
		var around, inside atomic.Int32
		client := dedupetest.NewClient(t, dedupetest.NewMapStore(), dedupe.AtMostOnce(), dedupe.Config{})
		r := dedupetest.ClaimAndRunHandler(t, client, func(ctx context.Context, op *dedupe.Operation) error {
			_, err := dedupe.Step(traced(ctx, &around), op, "pay", func(ctx context.Context, _ string) (string, error) {
				_ = b.pay(traced(provider.ReadOnly(ctx), &inside), "200")
				return "id", b.pay(traced(ctx, &inside), "pay/504 pay/200")
			})
			return err
		})
		b.want(t, r.State, inDoubt, 1)
		if around.Load() != 2 || inside.Load() != 2 {
			t.Errorf("the traces saw %d and %d responses, want 2 each", around.Load(), inside.Load())
		}
	})
}

func TestDebugDumpIsNotCountedAsRequest(t *testing.T) {
	t.Parallel()
	for calls, want := range map[string]store.State{
		"pay/200": paid, "402": declined, "pay/504 pay/200": inDoubt, "pay/die": inDoubt,
	} {
		onBothProtocols(t, calls, func(t *testing.T, b *bank) {
			r := inStep(t, func(ctx context.Context) error {
				req, err := http.NewRequestWithContext(ctx, http.MethodPost, b.URL, http.NoBody)
				if err == nil {
					_, err = httputil.DumpRequestOut(req, false)
				}
				if err != nil {
					t.Error(err)
				}
				resp, err := b.calls(ctx, calls) //nolint:bodyclose // post closes the body.
				if err == nil && resp.StatusCode == http.StatusOK {
					return nil
				}
				return classifyNaively(ctx, resp, err)
			})
			b.want(t, r.State, want, min(int32(strings.Count(calls, "pay")), 1))
		})
	}
}

func TestNestedLookupDoesNotInheritOuterStepTrace(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		asked := 0
		recovery := reconcile.Lookup(time.Minute, func(
			ctx context.Context, _ reconcile.Query,
		) (string, bool, error) {
			if asked++; httptrace.ContextClientTrace(ctx) != nil {
				t.Error("the lookup function's context has the outer step's trace")
			}
			return "id", true, nil
		})
		client := dedupetest.NewClient(t, dedupetest.NewMapStore(), recovery, dedupe.Config{})
		timeOut := func(context.Context, string) (string, error) { return "", context.DeadlineExceeded }
		inner := func(ctx context.Context) error {
			_, err := dedupe.Do(ctx, client, dedupe.Key{Operation: "pay", ID: "p-1"}, []byte("{}"), recovery,
				func(ctx context.Context, op *dedupe.Operation) (string, error) {
					return dedupe.Step(ctx, op, "pay", timeOut)
				})
			return err
		}
		_ = inner(t.Context())
		time.Sleep(time.Hour)
		if r := inStep(t, inner); r.State != paid || asked != 1 {
			t.Errorf("got %v after %d lookups, want %v after 1", r.State, asked, paid)
		}
	})
}

// The payment request does not use the step's context, but its debug dump does. The dump must not be mistaken for
// evidence that the request was never sent.
func TestDebugDumpDoesNotProveRequestWasNotSent(t *testing.T) {
	t.Parallel()
	b := newBank(t, 1)
	b.Client().CloseIdleConnections() // net/http does not retry automatically on a new connection.
	r := inStep(t, func(ctx context.Context) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, b.URL, http.NoBody)
		if err == nil {
			_, err = httputil.DumpRequestOut(req, false)
		}
		if err != nil {
			t.Error(err)
		}
		resp, err := b.post(t.Context(), "pay/cut") //nolint:bodyclose // Deliberately uses the wrong context.
		return provider.Error(ctx, resp, err)
	})
	b.want(t, r.State, inDoubt, 1)
}
