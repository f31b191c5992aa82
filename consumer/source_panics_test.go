package consumer_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
)

// A panic in a source fails only that call. The process goes on, and each message takes effect once.
func TestSourceThatPanics(t *testing.T) {
	for _, call := range []string{"receive", "ack", "nack", "extend", "dead-letter", "close"} {
		t.Run(call, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				fault := func(*queue.Message) error {
					if r.queue.count(call) == 1 {
						panic("no such broker: " + secret)
					}
					return nil
				}
				switch call {
				case "receive":
					r.queue.faults.receive = func(int) error { return fault(nil) }
				case "ack":
					r.queue.faults.ack = fault
				case "nack":
					r.queue.faults.nack = fault
				case "extend":
					r.queue.faults.extend = fault
				case "dead-letter":
					r.queue.faults.deadLetter = fault
				case "close":
					r.queue.faults.closing = func() error { panic("no such broker: " + secret) }
				}
				failed := false
				r.handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
					if op.Key().ID == "again" && !failed {
						failed = true
						return "", errors.New("later")
					}
					return "done", wait(ctx, time.Minute)
				}
				r.queue.send(message("k", `{"amount":1}`), message("again", `{"amount":1}`),
					queue.Message{ID: "m-none", Body: []byte(`{}`)})
				w := r.start()
				elapse(time.Hour)
				w.cancel()
				err := <-w.done
				closing := call == "close"
				if closing != (err != nil && strings.Contains(err.Error(), "the source panicked")) ||
					err != nil && strings.Contains(err.Error(), secret) {
					t.Errorf("Run returned %v", err)
				}
				r.wantRuns("k", 1)
				r.wantRuns("again", 2)
				if left, dead := r.queue.left(), r.queue.letters(); left != 0 || len(dead) != 1 {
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
		var log page
		r.src, r.cfg.Logger = nils{r.queue}, slog.New(slog.NewTextHandler(&log, nil))
		r.queue.send(message("k", `{"amount":1}`))
		r.work(time.Minute)
		if !strings.Contains(log.String(), "a message that is nil") {
			t.Errorf("the log says %q, want that a message was nil", log.String())
		}
		r.wantRuns("k", 1)
		r.wantEmpty()
	})
}
