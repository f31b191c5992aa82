package worker_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
)

// A panic in a source fails only that call. The process goes on, and each message takes effect once.
func TestSourceThatPanics(t *testing.T) {
	for _, call := range []string{"receive", "ack", "nack", "extend", "dead-letter", "close"} {
		t.Run(call, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				fault := func(*queue.Message) error {
					if r.Queue.Count(call) == 1 {
						panic("no such broker: " + workertest.Secret)
					}
					return nil
				}
				switch call {
				case "receive":
					r.Queue.Faults.Receive = func(int) error { return fault(nil) }
				case "ack":
					r.Queue.Faults.Ack = fault
				case "nack":
					r.Queue.Faults.Nack = fault
				case "extend":
					r.Queue.Faults.Extend = fault
				case "dead-letter":
					r.Queue.Faults.DeadLetter = fault
				case "close":
					r.Queue.Faults.Closing = func() error { panic("no such broker: " + workertest.Secret) }
				}
				failed := false
				r.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
					if op.Key().ID == "again" && !failed {
						failed = true
						return "", errors.New("later")
					}
					return "done", wait(ctx, time.Minute)
				}
				r.Queue.Send(message("k", `{"amount":1}`), message("again", `{"amount":1}`),
					queue.Message{ID: "m-none", Body: []byte(`{}`)})
				w := r.Start()
				elapse(time.Hour)
				w.Cancel()
				err := <-w.Done
				closing := call == "close"
				if closing != (err != nil && strings.Contains(err.Error(), "the source panicked")) ||
					err != nil && strings.Contains(err.Error(), workertest.Secret) {
					t.Errorf("Run returned %v", err)
				}
				r.WantRuns("k", 1)
				r.WantRuns("again", 2)
				if left, dead := r.Queue.Left(), r.Queue.Letters(); left != 0 || len(dead) != 1 {
					t.Errorf("%d messages left, %d dead letters, want none and that without a key", left, len(dead))
				}
			})
		})
	}
}

// nils is a source that hands out nothing among its messages.
type nils struct{ *fakeQueue }

func (s nils) Receive(ctx context.Context, limit int) ([]*queue.Message, error) {
	msgs, err := s.fakeQueue.Receive(ctx, limit)
	return slices.Insert(msgs, 0, nil), err
}

func TestSourceThatHandsOutNothing(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		var log basetest.Page
		r.Source, r.Config.Logger = nils{r.Queue}, slog.New(slog.NewTextHandler(&log, nil))
		r.Queue.Send(message("k", `{"amount":1}`))
		r.Work(time.Minute)
		if !strings.Contains(log.String(), "a message that is nil") {
			t.Errorf("the log says %q, want that a message was nil", log.String())
		}
		r.WantRuns("k", 1)
		r.WantEmpty()
	})
}
