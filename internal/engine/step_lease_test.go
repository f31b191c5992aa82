package engine_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/store"
)

// A pipeBank is an HTTP server and its client, connected in memory so that they run in fake time.
type pipeBank struct {
	client          *http.Client
	conns           chan net.Conn
	dials, payments atomic.Int32
}

func (b *pipeBank) Accept() (net.Conn, error) {
	if conn, ok := <-b.conns; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}

func (b *pipeBank) Close() error {
	close(b.conns)
	return nil
}

func (*pipeBank) Addr() net.Addr { return &net.TCPAddr{} }

func (b *pipeBank) dial(context.Context, string, string) (net.Conn, error) {
	b.dials.Add(1)
	client, server := net.Pipe()
	b.conns <- server
	return client, nil
}

func (b *pipeBank) post(ctx context.Context, path string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://bank.test"+path, http.NoBody)
	if err != nil {
		return err
	}
	resp, err := b.client.Do(req)
	if err == nil {
		defer func() { _ = resp.Body.Close() }()
	}
	return provider.Error(ctx, resp, err)
}

func (b *pipeBank) pay(ctx context.Context) error { return b.post(ctx, "/pay") }

// connect leaves an idle connection in the client's pool.
func (b *pipeBank) connect(t *testing.T) {
	t.Helper()
	if err := b.post(t.Context(), "/"); err != nil {
		t.Fatal(err)
	}
	synctest.Wait()
}

func (b *pipeBank) wantPayments(t *testing.T, want int32) {
	t.Helper()
	synctest.Wait()
	if got := b.payments.Load(); got != want {
		t.Errorf("got %d payments, want %d", got, want)
	}
}

func newPipeBank(t *testing.T, httpVersion int) *pipeBank {
	t.Helper()
	var protocols http.Protocols
	protocols.SetHTTP1(httpVersion == 1)
	protocols.SetUnencryptedHTTP2(httpVersion == 2)
	b := &pipeBank{conns: make(chan net.Conn)}
	b.client = &http.Client{Transport: &http.Transport{Protocols: &protocols, DialContext: b.dial}}
	server := &http.Server{Protocols: &protocols}
	server.Handler = http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor != httpVersion {
			t.Errorf("got %s, want HTTP/%d", r.Proto, httpVersion)
		}
		if r.URL.Path == "/pay" {
			b.payments.Add(1)
		}
	})
	go func() { _ = server.Serve(b) }()
	t.Cleanup(func() {
		synctest.Wait() // A dial can outlive its request.
		_ = server.Close()
	})
	return b
}

func onEachConnection(t *testing.T, name string, test func(*testing.T, *pipeBank)) {
	t.Helper()
	for _, httpVersion := range []int{1, 2} {
		for _, conn := range []string{"new", "reused"} {
			t.Run(fmt.Sprintf("%s, HTTP%d, %s", name, httpVersion, conn), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					b := newPipeBank(t, httpVersion)
					if conn == "reused" {
						b.connect(t)
					}
					test(t, b)
				})
			})
		}
	}
}

// stepWithoutHeartbeat runs a step with no heartbeat to renew its lease or cancel its context. This simulates a
// suspended process in which the step's goroutine is the first to resume.
func stepWithoutHeartbeat(
	ctx context.Context, t *testing.T, recovery dedupe.Recovery, effect func(context.Context) error,
) engine.RunResult {
	t.Helper()
	op := claim(t, newClient(t, newMapStore(), recovery, dedupe.Config{Lease: time.Minute}), bodyA).Operation
	op.StartRenewing(ctx)
	op.StopRenewing()
	op.CallHandler(ctx, func(ctx context.Context, op *engine.Operation) (store.Result, error) {
		_, err := op.Step(ctx, "pay", func(ctx context.Context, _ string) (string, error) { return "id", effect(ctx) })
		return store.Result{}, err
	})
	return op.Finish(ctx, engine.FinishOptions{})
}

func sleepPastLease() { time.Sleep(time.Minute) }

func TestStepSendsRequestsOnlyDuringItsLease(t *testing.T) {
	t.Parallel()
	for name, recovery := range map[string]dedupe.Recovery{
		"AtLeastOnce": dedupe.AtLeastOnce(), "SameKey": dedupe.SameKey(time.Hour),
		"Lookup": byMode["marked"], "AtMostOnce": dedupe.AtMostOnce(),
	} {
		onEachConnection(t, name, func(t *testing.T, b *pipeBank) {
			r := stepWithoutHeartbeat(t.Context(), t, recovery, func(ctx context.Context) error {
				sleepPastLease()
				return b.pay(ctx)
			})
			b.wantPayments(t, 0)
			if r.Record.Terminal() || !errors.Is(r.HandlerErr, dedupe.ErrLeaseExpired) {
				t.Errorf("got %s and %v, want a non-terminal state and ErrLeaseExpired", r.State, r.HandlerErr)
			}
			stepWithoutHeartbeat(t.Context(), t, recovery, b.pay)
			b.wantPayments(t, 1)
		})
	}
}

func TestNoRequestIsSentAfterLeaseExpires(t *testing.T) {
	t.Parallel()
	for name, effect := range map[string]func(context.Context, *testing.T, *pipeBank) error{
		"the client ignores cancellation": func(ctx context.Context, _ *testing.T, b *pipeBank) error {
			sleepPastLease()
			return b.pay(context.WithoutCancel(ctx))
		},
		"the lease expires while connecting": func(ctx context.Context, _ *testing.T, b *pipeBank) error {
			slow := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { sleepPastLease() }}
			return b.pay(httptrace.WithClientTrace(ctx, slow))
		},
		"the step ignores the error": func(ctx context.Context, _ *testing.T, b *pipeBank) error {
			sleepPastLease()
			_ = b.pay(ctx)
			return nil
		},
		"an inner step has a new lease": func(ctx context.Context, t *testing.T, b *pipeBank) error {
			sleepPastLease()
			return stepWithoutHeartbeat(ctx, t, dedupe.AtMostOnce(), b.pay).HandlerErr
		},
	} {
		onEachConnection(t, name, func(t *testing.T, b *pipeBank) {
			r := stepWithoutHeartbeat(t.Context(), t, byMode["marked"],
				func(ctx context.Context) error { return effect(ctx, t, b) })
			b.wantPayments(t, 0)
			if r.Record.Terminal() {
				t.Errorf("got %s, want a non-terminal state", r.State)
			}
		})
	}
}

func TestLeaseExpiryDoesNotHideEarlierRequest(t *testing.T) {
	t.Parallel()
	for want, retries := range map[dedupe.State]bool{dedupe.StateCompleted: false, dedupe.StateUnknown: true} {
		onEachConnection(t, string(want), func(t *testing.T, b *pipeBank) {
			r := stepWithoutHeartbeat(t.Context(), t, dedupe.SameKey(time.Hour), func(ctx context.Context) error {
				err := b.pay(ctx)
				sleepPastLease()
				if retries {
					return dedupe.NotCommitted(b.pay(ctx))
				}
				return err
			})
			b.wantPayments(t, 1)
			if got := dedupe.State(r.UserState()); got != want {
				t.Errorf("got %s, want %s", got, want)
			}
		})
	}
}

func TestLeaseExpiryKeepsSharedHTTP2ConnectionOpen(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newPipeBank(t, 2)
		b.connect(t)
		stepWithoutHeartbeat(t.Context(), t, dedupe.AtMostOnce(), func(ctx context.Context) error {
			sleepPastLease()
			return b.pay(ctx)
		})
		b.wantPayments(t, 0)
		b.connect(t)
		if got := b.dials.Load(); got != 1 {
			t.Errorf("got %d connections, want 1", got)
		}
	})
}
