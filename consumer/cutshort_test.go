package consumer_test

import (
	"context"
	"errors"
	"net/url"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/store"
)

// cutRequest is a request that has reached the provider. net/http reports its cancellation by the context's cause.
func cutRequest(ctx context.Context) error {
	<-ctx.Done()
	return &url.Error{Op: "Post", URL: "https://bank.example", Err: context.Cause(ctx)}
}

// cuttingShort runs test for each way in which a worker ends a handler's context. work runs a worker until then.
func cuttingShort(t *testing.T, test func(t *testing.T, r *rig, work func())) {
	t.Helper()
	for name, work := range map[string]func(*rig){
		"a stop": func(r *rig) { r.Work(time.Second) },
		"the Timeout": func(r *rig) {
			r.Config.Timeout = time.Second
			r.Work(time.Minute)
		},
		"a lost message": func(r *rig) {
			revoked := make(chan struct{})
			r.Source = workertest.Revoking{Queue: r.Queue, Revoked: revoked}
			time.AfterFunc(time.Second, func() { close(revoked) })
			r.Work(20 * time.Second)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				r.Queue.Send(message("k", `{"amount":1}`))
				test(t, r, func() { work(r) })
			})
		})
	}
}

func TestRequestThatTheWorkerCutsShortStaysInDoubt(t *testing.T) {
	for name, mark := range map[string]func(error) error{
		"Unavailable":      dedupe.Unavailable,
		"beside a refusal": func(err error) error { return errors.Join(errLocked, err) },
		"beside a decline": func(err error) error { return errors.Join(dedupe.Permanent(errBroken), err) },
	} {
		t.Run(name+", in a Job", func(t *testing.T) {
			cuttingShort(t, func(_ *testing.T, r *rig, work func()) {
				r.Config.Recovery = dedupe.AtMostOnce()
				r.Job(func(ctx context.Context, _ order) error { return mark(cutRequest(ctx)) })
				work()
				r.WantState("k", store.StateUnknown)
			})
		})
		t.Run(name+", in a Call that gives up", func(t *testing.T) {
			cuttingShort(t, func(t *testing.T, r *rig, work func()) {
				r.Config.Recovery = dedupe.SameKey(24 * time.Hour)
				r.Call(func(ctx context.Context, _ string, _ order) (string, error) {
					return "", dedupe.GiveUp(mark(cutRequest(ctx)), nil)
				})
				work()
				if rec := r.Store.Record(keyOf("k")); !rec.MayHaveEffect {
					t.Errorf("got %s (%s), want a doubt", rec.State, rec.Reason)
				}
			})
		})
	}
}

func TestHandlerCanVouchThatItStoppedBeforeItsRequest(t *testing.T) {
	cuttingShort(t, func(t *testing.T, r *rig, work func()) {
		r.Config.Recovery = dedupe.AtMostOnce()
		r.Job(func(ctx context.Context, _ order) error {
			<-ctx.Done()
			return dedupe.Unavailable(dedupe.NotCommitted(context.Cause(ctx)))
		})
		work()
		if rec := r.Store.Record(keyOf("k")); rec.State != store.StateRetryable || rec.MayHaveEffect {
			t.Errorf("got %s (%s), want it retryable without a doubt", rec.State, rec.Reason)
		}
	})
}
