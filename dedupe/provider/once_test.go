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

// pay makes the calls, and returns the error of the last one.
func (b *bank) pay(ctx context.Context, calls string) error {
	resp, err := b.calls(ctx, calls) //nolint:bodyclose // post has closed it.
	return provider.Error(ctx, resp, err)
}

// want closes the bank, so that it has counted each request that has reached it.
func (b *bank) want(t *testing.T, got, want store.State, payments int32) {
	t.Helper()
	b.Close()
	if paid := b.payments.Load(); got != want || paid != payments {
		t.Errorf("got %v after %d payments, want %v after %d", got, paid, want, payments)
	}
}

func TestSecondRequestIsStoppedAndTheReasonSaysWhatToDo(t *testing.T) {
	t.Parallel()
	for name, effect := range map[string]func(context.Context, *bank) error{
		"a retry":    func(ctx context.Context, b *bank) error { return b.pay(ctx, "pay/504 pay/200") },
		"a redirect": func(ctx context.Context, b *bank) error { return b.pay(ctx, "pay/307") },
		"a retry on a new connection": func(ctx context.Context, b *bank) error {
			return b.pay(ctx, "pay/504 reconnect pay/200")
		},
		"a client that drops the cancellation": func(ctx context.Context, b *bank) error {
			return b.pay(context.WithoutCancel(ctx), "pay/504 pay/200")
		},
		"a step that drops the error": func(ctx context.Context, b *bank) error {
			_ = b.pay(ctx, "pay/504 pay/200")
			return nil
		},
		"a step that calls the error a decline": func(ctx context.Context, b *bank) error {
			_ = b.pay(ctx, "pay/504 pay/200")
			return dedupe.Permanent(errors.New(strings.Repeat("no ", 100)))
		},
	} {
		onBothProtocols(t, name, func(t *testing.T, b *bank) {
			r := inStep(t, func(ctx context.Context) error { return effect(ctx, b) })
			b.want(t, r.State, inDoubt, 1)
			for _, want := range []string{"a second HTTP request", "retries and redirects", "provider.ReadOnly"} {
				if !strings.Contains(r.Record.Reason, want) {
					t.Errorf("got the reason %q, want %q in it", r.Record.Reason, want)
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
			t.Errorf("got %v after %d payments, want %v after one at most", r.State, paid, inDoubt)
		}
	})
}

// HTTP/2 repeats any request whose stream the peer resets with PROTOCOL_ERROR, even a POST without a key.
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

// payAndReset pays for each request. It resets the first stream, and responds to the others.
// See RFC 9113 for the frames.
func (b *bank) payAndReset(_ *http.Server, c *tls.Conn, _ http.Handler) {
	const (
		prefaceSize                  = 24
		headers, reset, settings     = 1, 3, 4 // types of frames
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

func TestOnlyAKeyLetsAStepRepeatItsRequest(t *testing.T) {
	t.Parallel()
	find := func(context.Context, reconcile.Query) (string, bool, error) { return "", false, nil }
	mixed := reconcile.Lookup(time.Minute, reconcile.SameKey("keyed", time.Hour), reconcile.Step("pay", find))
	for name, c := range map[string]struct {
		recovery dedupe.Recovery
		step     string
		want     store.State
		requests int32
	}{
		"AtLeastOnce":                    {dedupe.AtLeastOnce(), "pay", paid, 2},
		"SameKey":                        {dedupe.SameKey(time.Hour), "pay", paid, 2},
		"AtMostOnce":                     {dedupe.AtMostOnce(), "pay", inDoubt, 1},
		"a lookup function":              {mixed, "pay", inDoubt, 1},
		"a key beside a lookup function": {mixed, "keyed", paid, 2},
		"a round with a key":             {mixed, "keyed/7", paid, 2},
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

func TestReadOnlyRequestsAreNeitherCountedNorStopped(t *testing.T) {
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

func TestNoStatusOfAReadOnlyRequestIsTrusted(t *testing.T) {
	t.Parallel()
	onBothProtocols(t, "a payment by mistake", func(t *testing.T, b *bank) {
		r := inStep(t, func(ctx context.Context) error { return b.pay(provider.ReadOnly(ctx), "pay/504 429") })
		b.want(t, r.State, inDoubt, 1)
	})
}

func TestTracesOfTheApplicationSeeEachRequest(t *testing.T) {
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

func TestDumpForADebugLogIsNoRequest(t *testing.T) {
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
				resp, err := b.calls(ctx, calls) //nolint:bodyclose // post has closed it.
				if err == nil && resp.StatusCode == http.StatusOK {
					return nil
				}
				return byHand(ctx, resp, err)
			})
			b.want(t, r.State, want, min(int32(strings.Count(calls, "pay")), 1))
		})
	}
}

func TestLookupOfAnOperationInsideAStepIsNotWatched(t *testing.T) {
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

// The payment lacks the step's context. Only its dump has it, which must not count as a try that never left.
func TestDumpAloneDoesNotProveThatNothingLeft(t *testing.T) {
	t.Parallel()
	b := newBank(t, 1)
	b.Client().CloseIdleConnections() // On a new connection, net/http repeats nothing by itself.
	r := inStep(t, func(ctx context.Context) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, b.URL, http.NoBody)
		if err == nil {
			_, err = httputil.DumpRequestOut(req, false)
		}
		if err != nil {
			t.Error(err)
		}
		resp, err := b.post(t.Context(), "pay/cut") //nolint:bodyclose // The context is the mistake.
		return provider.Error(ctx, resp, err)
	})
	b.want(t, r.State, inDoubt, 1)
}
