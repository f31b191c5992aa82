package consumer_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// A workOfK is what the handler does for the message "k".
type workOfK func(context.Context, *dedupe.Operation) error

// deafCalls let one call of the application wait for release, whatever its context says.
func deafCalls(release <-chan struct{}) map[string]func(*rig) workOfK {
	return map[string]func(*rig) workOfK{
		"handler": func(r *rig) workOfK {
			r.Config.Timeout = time.Minute
			return func(context.Context, *dedupe.Operation) error { <-release; return nil }
		},
		"notice": func(*rig) workOfK {
			return func(context.Context, *dedupe.Operation) error {
				return dedupe.GiveUp(dedupe.Permanent(errBroken), func(context.Context) error { <-release; return nil })
			}
		},
		"sender": func(r *rig) workOfK {
			r.Config.Ledger.Sender = outbox.SendFunc(func(context.Context, store.Dispatch) error {
				<-release
				return nil
			})
			return func(ctx context.Context, op *dedupe.Operation) error {
				return outbox.Send(ctx, op, dedupe.Outgoing{To: "mails", Body: []byte("paid")})
			}
		},
		"finder": func(r *rig) workOfK {
			r.LookUp(func(context.Context, reconcile.Question) (string, bool, error) {
				<-release
				return "id", true, nil
			})
			return func(ctx context.Context, op *dedupe.Operation) error {
				_, err := dedupe.Step(ctx, op, operation, func(context.Context, string) (string, error) {
					return "", errPlain
				})
				return err
			}
		},
	}
}

// Other messages keep moving, so nothing else shows that this one never will.
func TestOneCallThatHangsForHalfAnHourEndsLiveness(t *testing.T) {
	for name := range deafCalls(nil) {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				release := make(chan struct{})
				ofK := deafCalls(release)[name](r)
				r.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
					if op.Key().ID != "k" {
						return "id", nil
					}
					return "id", ofK(ctx, op)
				}
				r.Queue.Send(message("k", `{"amount":1}`))
				w := r.Start()
				defer w.Stop()
				keepBusy := func(minutes int) {
					for range minutes {
						r.Queue.Send(message(time.Now().Format("k150405"), `{"amount":1}`))
						elapse(time.Minute)
					}
				}
				keepBusy(29)
				if h := w.Health(); !h.Live() || h.HungHandlers+int(h.Backlog.HungQuestions) != 1 {
					t.Errorf("after 29 minutes: got %+v, want a live worker with one hung call", h)
				}
				keepBusy(11)
				if w.Health().Live() {
					t.Error("after 40 minutes: the worker is live")
				}
				close(release)
				keepBusy(1)
				if h := w.Health(); !h.Live() {
					t.Errorf("after the call has returned: got %v, want a live worker", h.Stalled)
				}
			})
		})
	}
}

// checkedBy is a source with another check.
type checkedBy struct {
	queue.Source

	check func(context.Context) error
}

func (s checkedBy) Describe() queue.Traits {
	traits := s.Source.Describe()
	traits.Check = s.check
	return traits
}

func TestCheckThatGetsNoAnswerIsTriedAgain(t *testing.T) {
	inBubble(t, func(_ *testing.T, r *rig) {
		began := time.Now()
		r.Source = checkedBy{r.Queue, func(ctx context.Context) error {
			if time.Since(began) == 0 {
				<-ctx.Done()
			}
			return ctx.Err()
		}}
		r.Queue.Send(message("k", `{"amount":1}`))
		r.Work(3 * time.Minute)
		r.WantRuns("k", 1)
	})
}

// deafStore fails each write, and lets each read wait for release.
type deafStore struct{ release chan struct{} }

func (s deafStore) Load(context.Context, store.Key) (store.Record, error) {
	<-s.release
	return store.Record{}, errBroken
}

func (deafStore) Swap(context.Context, store.Key, store.Expect, store.Record) (store.Record, error) {
	return store.Record{}, errBroken
}

func TestCheckOrPingThatIgnoresItsContextEndsLiveness(t *testing.T) {
	for name, set := range map[string]func(*rig, chan struct{}){
		"check": func(r *rig, release chan struct{}) {
			r.Source = checkedBy{r.Queue, func(context.Context) error { <-release; return nil }}
		},
		"ping": func(r *rig, release chan struct{}) {
			r.Open = func() (queue.Source, store.Store) { return r.Queue, deafStore{release} }
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				release := make(chan struct{})
				set(r, release)
				r.Queue.Send(message("k", `{"amount":1}`))
				w := r.Start()
				defer w.Stop()
				elapse(6 * time.Minute)
				if w.Health().Live() {
					t.Error("the worker is live")
				}
				close(release)
				synctest.Wait()
				if h := w.Health(); !h.Live() {
					t.Errorf("after the call has returned: got %v, want a live worker", h.Stalled)
				}
			})
		})
	}
}
