package consumer_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// Events distinguish between first runs, replays and rejected messages.
func TestEventsDistinguishOutcomes(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Config.Recovery, h.Config.UnknownTimeout = dedupetest.RecoveryWithoutLookups(), time.Minute
		h.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
			switch id := op.Key().ID; {
			case strings.HasPrefix(id, "declined"):
				return "", dedupe.Permanent(errors.New("declined"))
			case strings.HasPrefix(id, "unknown"):
				return "", dedupe.Unknown(errPlain)
			case strings.HasPrefix(id, "panics") && h.RunCount(id) == 1:
				panic("a bug")
			case strings.HasPrefix(id, "exhausted"):
				return "", errPlain
			}
			return "done", nil
		}
		for i := range 3 {
			for _, id := range []string{"fine", "declined", "unknown", "panics", "exhausted"} {
				for copied := range 2 {
					m := message(fmt.Sprint(id, i), `{"amount":1}`)
					m.ID = fmt.Sprint(m.ID, copied)
					h.Queue.Send(m)
				}
			}
			h.Queue.Send(queue.Message{ID: fmt.Sprint("keyless", i), Body: []byte(`{"amount":1}`)},
				message(fmt.Sprint("fine", i), `{"amount":2}`))
		}
		w := h.StartWorker()
		elapse(20 * time.Minute)
		w.Stop()
		got := w.Counts()
		if got.Invalid[deadletter.MissingKey] != 3 || got.DeadLettered[deadletter.MissingKey] != 3 ||
			got.Outcomes[outcome.KeyReuse] != 3 || got.DeadLettered[deadletter.KeyReuse] != 3 {
			t.Errorf("got %+v, want three missing keys and three reused ones", got)
		}
		if got.Panicked != 3 || got.Ran != got.Outcomes[outcome.Claimed] {
			t.Errorf("got %+v, want three panics, and one run for each claim", got)
		}
		for _, o := range []outcome.Outcome{outcome.Skipped, outcome.Failed, outcome.Unknown} {
			if got.Outcomes[o] == 0 {
				t.Errorf("got no events with outcome %v, want at least one", o)
			}
		}
	})
}

// If dead-lettering an invalid message fails, the message is counted as nacked but still counts as invalid.
func TestFailedDeadLetteringIsCountedAsNack(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		log := &logBuffer{}
		h.Config.Logger = slog.New(slog.NewTextHandler(log, nil))
		h.Queue.Faults.DeadLetter = func(*queue.Message) error { return queue.ErrNoDeadLetterQueue }
		h.Queue.Send(queue.Message{ID: "m", Body: []byte(`{"amount":1}`)})
		w := h.StartWorker()
		elapse(time.Minute)
		w.Stop()
		if n := w.Counts(); n.Invalid[deadletter.MissingKey] != 1 || n.Nacked != 1 || len(n.DeadLettered) != 0 {
			t.Errorf("got counts %+v, want one missing key, one nack and no dead letters", n)
		}
		want := "could not be dead-lettered; it will be redelivered"
		if !strings.Contains(log.String(), want) || !strings.Contains(log.String(), deadletter.MissingKey) {
			t.Errorf("want the log to contain '%s' and the dead-letter reason, got:\n%s", want, log)
		}
	})
}

// A body that can be decoded but not fingerprinted is rejected as malformed. If the message is also too old, it is
// counted only once, as too old.
func TestBodyThatCannotBeFingerprintedIsCountedAsInvalidOnce(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		const text = `{"amount":1,"amount":2}`
		old := message("old", text)
		sentAgo(30 * 24 * time.Hour)(&old)
		h.Queue.Send(message("k", text), old)
		w := h.StartWorker()
		elapse(5 * time.Second)
		w.Stop()
		want := map[string]int{deadletter.MalformedBody: 1, deadletter.OlderThanWindow: 1}
		if n := w.Counts(); !maps.Equal(n.Invalid, want) {
			t.Errorf("got invalid counts %v, want %v", n.Invalid, want)
		}
	})
}

// When the first message of a group fails or is slow, the messages behind it are nacked without being claimed, so their
// events have no outcome.
func TestMessagesRequeuedBehindGroupHeadHaveNoOutcome(t *testing.T) {
	for name, head := range map[string]func(context.Context, int) error{
		"fails once": func(_ context.Context, run int) error {
			if run == 1 {
				return errPlain
			}
			return nil
		},
		"runs slowly": func(ctx context.Context, _ int) error { return wait(ctx, 30*time.Second) },
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, h *harness) {
				h.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
					if op.Key().ID == "a" {
						return "done", head(ctx, h.RunCount("a"))
					}
					return "done", nil
				}
				h.Queue.Send(workertest.MessagesInGroup("g", "a", "b", "c", "d", "e")...)
				w := h.StartWorker()
				elapse(10 * time.Minute)
				w.Stop()
				h.WantQueueEmpty()
				n := w.Counts()
				busy, claimed := n.Outcomes[outcome.InProgress], n.Outcomes[outcome.Claimed]
				if busy != 0 || n.Requeued < 4 || claimed != n.Ran {
					t.Errorf("got %+v, want no in-progress outcomes, at least 4 requeues and one run per claim", n)
				}
				for _, e := range h.EventsFor("m-b")[:1] {
					if !e.Requeued || e.Outcome != 0 || e.Disposition != queue.Nacked {
						t.Errorf("got %+v, want it requeued without a claim", e)
					}
				}
			})
		})
	}
}

// A handler's error may quote the body, and RedactErrors does not apply to Event.Err.
func TestLoggedEventOmitsTheError(t *testing.T) {
	t.Parallel()
	var log strings.Builder
	e := consumer.Event{Reason: deadletter.Failed, Err: errors.New("card 4242424242424242 was declined")}
	slog.New(slog.NewJSONHandler(&log, nil)).InfoContext(t.Context(), "delivery", "event", e)
	if got := log.String(); strings.Contains(got, "4242424242424242") || !strings.Contains(got, e.Reason) {
		t.Errorf("got %s, want the reason but not the error", got)
	}
}
