package provider_test

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptrace"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
)

// abandon starts a payment, and stops waiting during its dial, as a circuit breaker with a timeout does.
// finish lets the dial go on, and waits for the end of the call.
func (b *bank) abandon(ctx context.Context) (finish func(), err error) {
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
	finish = func() {
		close(goOn)
		<-done
	}
	return finish, provider.Error(ctx, nil, errors.New("the breaker timed out"))
}

func TestRequestCannotLeaveAfterItsStepHasSaidThatItNeverLeft(t *testing.T) {
	t.Parallel()
	for name, recovery := range map[string]dedupe.Recovery{
		"AtMostOnce": dedupe.AtMostOnce(), "SameKey": dedupe.SameKey(time.Hour),
	} {
		onBothProtocols(t, name, func(t *testing.T, b *bank) {
			var finish func()
			l := ledgertest.NewLedger(t, ledgertest.NewRegister(), recovery, dedupe.Config{})
			r := ledgertest.InHandler(t, l, func(ctx context.Context, op *dedupe.Operation) error {
				_, err := dedupe.Step(ctx, op, "pay", func(ctx context.Context, _ string) (_ string, err error) {
					finish, err = b.abandon(context.WithoutCancel(ctx))
					return "", err
				})
				return err
			})
			finish()
			b.want(t, r.State, notBegun, 0)
		})
	}
}

func TestRequestThatLeavesBetweenTheErrorAndTheStepsEndIsADoubt(t *testing.T) {
	t.Parallel()
	onBothProtocols(t, "it is even answered", func(t *testing.T, b *bank) {
		r := inStep(t, func(ctx context.Context) error {
			finish, err := b.abandon(ctx)
			finish()
			return err
		})
		b.want(t, r.State, inDoubt, 1)
	})
}

// httptrace merges each step's hooks into the shared trace.
func TestSharedTraceDoesNotStopLaterSteps(t *testing.T) {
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

// A token source keeps the context of the step that first needed it.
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
