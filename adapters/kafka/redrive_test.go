package kafka_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/queue"
)

// takeAll receives until nothing comes for a while.
func takeAll(t *testing.T, s queue.Source) (all []*queue.Message) {
	t.Helper()
	for {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		ms, err := s.Receive(ctx, 10)
		over := ctx.Err() != nil
		cancel()
		if over {
			return all
		}
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, ms...)
	}
}

// Dead letters that are sent back are as they were and as old as they were; those that are not come again the next
// time, and nothing else does.
func TestRedriveSendsBackWhatIsChosen(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b, err := newBroker(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, body := range []string{"a", "b", "c"} {
			_, err := b.send(t.Context(), "work", queue.Message{
				Body: []byte(body), Group: "same",
				Attributes: []queue.Attribute{{Name: "Idempotency-Key", Value: []byte(body)}},
			})
			if err != nil {
				t.Fatal(err)
			}
		}
		work := b.config().source()
		for range 3 {
			ms, err := work.Receive(t.Context(), 1)
			if err != nil {
				t.Fatal(err)
			}
			if err := work.DeadLetter(t.Context(), ms[0], queue.Disposal{Reason: deadletter.Exhausted}); err != nil {
				t.Fatal(err)
			}
		}
		sent := time.Now()
		time.Sleep(time.Hour)
		cfg := b.config()
		cfg.Group, cfg.Topic, cfg.DeadLetter, cfg.Order = "redrive", "dead", "work", kafka.OrderNone
		for _, want := range [][]string{{"a", "b", "c"}, {"a", "c"}, {"a", "c"}} {
			dead := cfg.source()
			var got []string
			for _, m := range takeAll(t, dead) {
				if got = append(got, string(m.Body)); m.DeadFor != deadletter.Exhausted {
					t.Errorf("got the reason %q", m.DeadFor)
				}
				if string(m.Body) == "b" {
					if err := dead.Redrive(t.Context(), m, "retry"); !errors.Is(err, queue.ErrSetup) {
						t.Errorf("a redrive to another topic: got %v, want it refused", err)
					}
					if err := dead.Redrive(t.Context(), m, "work"); err != nil {
						t.Fatal(err)
					}
				}
			}
			if slices.Sort(got); !slices.Equal(got, want) {
				t.Errorf("got the dead letters %v, want %v", got, want)
			}
			if err := dead.Close(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		back := takeAll(t, work)
		if len(back) != 1 || string(back[0].Body) != "b" || back[0].SentAt.After(sent) ||
			len(back[0].Attributes) != 1 || back[0].DeadFor != "" {
			t.Errorf("got back %+v, want b alone, as it was, of %s", back, sent)
		}
		if err := work.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
	})
}
