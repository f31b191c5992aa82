package consumer_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// handleAll passes all visible messages to Handle. The bubble fails the test if a goroutine is left.
func (r *rig) handleAll(ctx context.Context, c *consumer.Consumer) []consumer.Event {
	r.T.Helper()
	msgs, _, _ := r.Queue.Take(1000)
	batch, err := c.Handle(ctx, msgs)
	events := batch.Events
	if err != nil || len(events) != len(msgs) {
		r.T.Fatalf("got %d events and %v, want %d", len(events), err, len(msgs))
	}
	for i, e := range events {
		if e.MessageID != msgs[i].ID {
			r.T.Errorf("event %d is about %s, want %s", i, e.MessageID, msgs[i].ID)
		}
	}
	return events
}

func wantDispositions(t *testing.T, events []consumer.Event, want string) {
	t.Helper()
	var got []string
	for _, e := range events {
		got = append(got, e.Disposition.String())
	}
	if strings.Join(got, " ") != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestHandleSettlesEachMessageAndKeepsGroupsInOrder(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
			if op.Key().ID == "b" && op.Attempt() == 1 {
				return "", errPlain
			}
			return "done", wait(ctx, 2*time.Minute) // longer than the visibility timeout and the lease
		}
		c := r.Consumer()
		r.handleAll(t.Context(), c) // an empty batch
		r.Queue.Send(message("k", `{}`), message("k", `{}`), message("bad", `{`))
		r.Queue.Send(workertest.Grouped("g", "a", "b", "c")...)
		wantDispositions(t, r.handleAll(t.Context(), c), "acked acked dead-lettered acked nacked nacked")
		r.WantRuns("k", 1)
		r.WantRuns("c", 0)
		elapse(time.Minute)
		wantDispositions(t, r.handleAll(t.Context(), c), "acked acked")
		if r.Queue.Left() != 0 || r.Queue.Closed {
			t.Error("want the queue empty and the source open")
		}
	})
}

func TestHandleRunsAtMostWorkersHandlers(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Config.Workers = 3
		r.Handle = workertest.Takes(5 * time.Second)
		for i := range 50 {
			r.Queue.Send(message(fmt.Sprint("k", i), `{}`))
		}
		r.handleAll(t.Context(), r.Consumer())
		r.WantEmpty()
		if r.MaxRun != 3 {
			t.Errorf("got %d handlers at a time, want 3", r.MaxRun)
		}
	})
}

func TestHandleDoesNotWaitForTheStore(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Store.Fail(errBroken)
		r.Queue.Send(message("k", `{}`))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		e := r.handleAll(ctx, r.Consumer())[0]
		if e.Disposition != queue.Nacked || e.Delay == 0 || !errors.Is(e.Err, errBroken) || ctx.Err() != nil {
			t.Errorf("got %+v, want a prompt nack with a delay and the store's error", e)
		}
	})
}

func TestHandleRecordsOutcomesAfterItsContextEnds(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		stuck := make(chan struct{})
		defer close(stuck)
		r.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
			<-ctx.Done()
			switch op.Key().ID {
			case "paid":
				return "done", nil
			case "deaf":
				<-stuck
			}
			return "", ctx.Err()
		}
		r.Queue.Send(message("paid", `{}`), message("cut", `{}`), message("deaf", `{}`))
		ctx, cancel := context.WithCancel(t.Context()) // A deadline would be the handlers' timeout.
		defer time.AfterFunc(time.Second, cancel).Stop()
		wantDispositions(t, r.handleAll(ctx, r.Consumer()), "acked nacked abandoned")
		r.WantState("paid", store.StateCompleted)
		if got := r.Store.Record(keyOf("cut")).Retry.Attempt; got != 0 {
			t.Errorf("got %d attempts, want the interrupted one given back", got)
		}
	})
}

func TestHandleTouchesNothingIfAMessageIsNil(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Queue.Send(message("k", `{}`))
		msgs, _, _ := r.Queue.Take(1)
		if _, err := r.Consumer().Handle(t.Context(), append(msgs, nil)); err == nil {
			t.Error("a nil message was accepted")
		}
		if got := r.Queue.Journal.All(); len(got) != 0 {
			t.Errorf("got %q, want nothing done", got)
		}
	})
}

// Untouched messages would use up a receive with each visibility timeout, before anybody has fixed the set-up.
func TestHandleNacksAfterAFailedCheckAndFailsOnlyIfAPersonMustAct(t *testing.T) {
	t.Parallel()
	for cause, wantErr := range map[error]error{dedupe.ErrSetup: dedupe.ErrSetup, errBroken: nil} {
		inBubble(t, func(t *testing.T, r *rig) {
			r.Store.CheckErr = cause
			r.Queue.Send(message("k", `{}`))
			msgs, _, _ := r.Queue.Take(1)
			batch, err := r.Consumer().Handle(t.Context(), msgs)
			if !errors.Is(err, wantErr) || !errors.Is(batch.CheckErr, cause) {
				t.Errorf("got %v and the CheckErr %v, want %v and %v", err, batch.CheckErr, wantErr, cause)
			}
			wantDispositions(t, batch.Events, "nacked")
			if got := batch.Events[0].Delay; got < 15*time.Second {
				t.Errorf("got a delay of %v, want that of an outage", got)
			}
			r.WantRuns("k", 0)
		})
	}
}

func TestHandleNamesAHandlerThatStillRuns(t *testing.T) {
	t.Parallel()
	for deaf, want := range map[bool]string{true: "a handler", false: ""} {
		inBubble(t, func(t *testing.T, r *rig) {
			r.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
				<-ctx.Done()
				if deaf {
					elapse(time.Minute)
				}
				return "", ctx.Err()
			}
			r.Config.Ledger.LogRawKeys = true
			r.Queue.Send(message("k", `{}`))
			msgs, _, _ := r.Queue.Take(1)
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			batch, err := r.Consumer().Handle(ctx, msgs)
			if deaf && !strings.Contains(batch.LeftRunning, `key "k"`) {
				t.Errorf("got %q, want the raw key", batch.LeftRunning)
			}
			if got, _, _ := strings.Cut(batch.LeftRunning, " of "); err != nil || got != want {
				t.Errorf("got %q and %v, want %q", batch.LeftRunning, err, want)
			}
			elapse(time.Hour)
		})
	}
}

func TestHandleDoesNotWaitForTheProvider(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Outage(time.Hour)
		r.Queue.Send(message("k0", `{"amount":1}`))
		wantDispositions(t, r.handleAll(t.Context(), r.Consumer()), "nacked")
	})
}

// With maxReceiveCount 5, a sixth delivery would be a dead letter.
func TestHandleOutlastsAnHourWithoutTheStoreInFiveDeliveries(t *testing.T) {
	t.Parallel()
	for name, breakStore := range map[string]func(*workertest.Store){
		"calls fail":            func(s *workertest.Store) { s.Fail(errBroken) },
		"calls hang":            func(s *workertest.Store) { s.Takes = time.Hour },
		"the first check fails": func(s *workertest.Store) { s.CheckErr = errBroken },
	} {
		inBubble(t, func(t *testing.T, r *rig) {
			breakStore(r.Store)
			r.Queue.Send(message("k", `{}`))
			c, began := r.Consumer(), time.Now()
			for range 4 {
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				e := r.handleAll(ctx, c)[0]
				cancel()
				if e.Disposition != queue.Nacked || e.Err == nil {
					t.Fatalf("%s: got %+v, want a nack with the store's error", name, e)
				}
				elapse(e.Delay)
			}
			if got := time.Since(began); got < time.Hour {
				t.Errorf("%s: the fifth delivery comes after %v, want at least an hour", name, got)
			}
			r.WantRuns("k", 0)
		})
	}
}

// After ctx has ended, the messages could only be handed back at once. Their visibility timeout lasts longer.
func TestHandleTouchesNothingIfItsContextEndsDuringTheCheck(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r *rig) {
		r.Store.CheckErr = context.Canceled
		r.Queue.Send(message("k", `{}`))
		msgs, _, _ := r.Queue.Take(1)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := r.Consumer().Handle(ctx, msgs); !errors.Is(err, context.Canceled) {
			t.Errorf("got %v, want the failed check", err)
		}
	})
}

func TestHandleTellsAHangingStoreFromAShortDeadline(t *testing.T) {
	t.Parallel()
	for deadline, hangs := range map[time.Duration]bool{5 * time.Millisecond: false, 5 * time.Second: true} {
		inBubble(t, func(t *testing.T, r *rig) {
			r.Store.Takes, r.Config.Workers = 2*deadline, 1
			r.Queue.Send(message("claiming", `{}`))
			r.Queue.Send(message("waiting", `{}`))
			ctx, cancel := context.WithTimeout(t.Context(), deadline)
			defer cancel()
			for i, e := range r.handleAll(ctx, r.Consumer()) {
				if e.Disposition != queue.Nacked || (e.Delay > 0) != hangs {
					t.Errorf("message %d after %v: got %v for %v", i, deadline, e.Disposition, e.Delay)
				}
			}
		})
	}
}

// A handler that the deadline cuts off leaves a doubt, so a batch keeps more time in reserve than a stop does.
func TestBatchStartsNothingInItsLastTwentyFiveSeconds(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r *rig) {
		ctx, cancel := context.WithTimeout(t.Context(), 90*time.Second)
		defer cancel()
		r.Config.Workers, r.Handle = 1, workertest.Takes(10*time.Second)
		r.SendMany("k", 10)
		messages, err := r.Queue.Receive(ctx, 10)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := r.Consumer().Handle(ctx, messages); err != nil {
			t.Fatal(err)
		}
		if n := len(r.Order()); n != 7 {
			t.Errorf("got %d runs, want 7, the last of them 30 s before the deadline", n)
		}
	})
}
