package memqueue_test

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

func take(t *testing.T, s queue.Source, n int) []*queue.Message {
	t.Helper()
	msgs, err := s.Receive(t.Context(), n)
	if err != nil || len(msgs) != n {
		t.Fatalf("got %d messages, %v, want %d", len(msgs), err, n)
	}
	return msgs
}

func TestDefaults(t *testing.T) {
	t.Parallel()
	s := memqueue.New(memqueue.Config{VisibilityTimeout: -1}).Open()
	if got, want := s.Describe().VisibilityTimeout, 30*time.Second; got != want {
		t.Errorf("got visibility %v, want %v", got, want)
	}
	if got, err := s.Describe().MaxRedeliveryAge(t.Context()); err != nil || got != 4*24*time.Hour {
		t.Errorf("got %v, %v, want four days", got, err)
	}
}

func TestAttributesAreSortedByName(t *testing.T) {
	t.Parallel()
	q := memqueue.New(memqueue.Config{})
	q.Send(memqueue.Message{
		Attributes:       map[string]string{"c": "", "a": "", "e": ""},
		BinaryAttributes: map[string][]byte{"d": nil, "b": nil},
	})
	var names []string
	for _, a := range take(t, q.Open(), 1)[0].Attributes {
		names = append(names, a.Name)
	}
	if want := []string{"a", "b", "c", "d", "e"}; !slices.Equal(names, want) {
		t.Errorf("got %v, want %v", names, want)
	}
}

func TestReceiptFromAnotherQueueIsRejected(t *testing.T) {
	t.Parallel()
	one, two := memqueue.New(memqueue.Config{}), memqueue.New(memqueue.Config{})
	one.Send(memqueue.Message{}, memqueue.Message{})
	two.Send(memqueue.Message{}, memqueue.Message{})
	b := two.Open()
	if err := b.Ack(t.Context(), take(t, b, 2)[1]); err != nil {
		t.Fatal(err)
	}
	// The second queue still has a message with the first id, but none with the second.
	for _, m := range take(t, one.Open(), 2) {
		for what, err := range map[string]error{
			"ack": b.Ack(t.Context(), m), "nack": b.Nack(t.Context(), m, 0), "extend": b.Extend(t.Context(), m),
			"dead letter": b.DeadLetter(t.Context(), m, queue.Settlement{}),
		} {
			if !errors.Is(err, queue.ErrNotHeld) {
				t.Errorf("%s of %s: got %v, want ErrNotHeld", what, m.ID, err)
			}
		}
	}
	if two.Len() != 1 {
		t.Errorf("got %d messages, want the unacked message to remain", two.Len())
	}
}

func TestCloseImmediatelyRequeuesOnlyItsOwnMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := memqueue.New(memqueue.Config{})
		ids := q.Send(memqueue.Message{}, memqueue.Message{}, memqueue.Message{})
		one, two, three := q.Open(), q.Open(), q.Open()
		take(t, one, 1)
		take(t, two, 1)
		nacked := take(t, one, 1)[0]
		if err := one.Nack(t.Context(), nacked, time.Hour); err != nil {
			t.Fatal(err)
		}
		if err := one.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		if m := take(t, three, 1)[0]; m.ID != ids[0] {
			t.Errorf("got %s, want %s, which the closed source held", m.ID, ids[0])
		}
		ctx, cancel := context.WithTimeout(t.Context(), 29*time.Second)
		defer cancel()
		if msgs, err := three.Receive(ctx, 10); err == nil {
			t.Errorf("got %s, which another worker holds or which was requeued for an hour", msgs[0].ID)
		}
	})
}

func TestMessageIsNotHeldAfterVisibilityTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := memqueue.New(memqueue.Config{VisibilityTimeout: 10 * time.Second})
		q.Send(memqueue.Message{})
		s := q.Open()
		m := take(t, s, 1)[0]
		<-time.After(10 * time.Second)
		for what, err := range map[string]error{
			"extend": s.Extend(t.Context(), m), "ack": s.Ack(t.Context(), m), "nack": s.Nack(t.Context(), m, time.Hour),
		} {
			if !errors.Is(err, queue.ErrNotHeld) {
				t.Errorf("%s: got %v, want ErrNotHeld", what, err)
			}
		}
		take(t, s, 1)
	})
}

func TestCloseWakesWaitingWorker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := memqueue.New(memqueue.Config{})
		q.Send(memqueue.Message{})
		one, two := q.Open(), q.Open()
		take(t, one, 1)
		before := time.Now()
		time.AfterFunc(time.Second, func() {
			if err := one.Close(t.Context()); err != nil {
				t.Error(err)
			}
		})
		take(t, two, 1)
		if got := time.Since(before); got != time.Second {
			t.Errorf("got the message after %v, want it as soon as the other source closed", got)
		}
	})
}

// Closing a source does not release a message that timed out and has since been received by another source.
func TestCloseIgnoresMessageHeldByAnotherSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := memqueue.New(memqueue.Config{VisibilityTimeout: 10 * time.Second})
		q.Send(memqueue.Message{})
		one, two := q.Open(), q.Open()
		take(t, one, 1)
		m := take(t, two, 1)[0]
		if err := one.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := two.Ack(t.Context(), m); err != nil {
			t.Errorf("got %v, want the second source to still hold the message", err)
		}
	})
}

func TestQueueReportsLengthReceiveCountAndDeadLetters(t *testing.T) {
	t.Parallel()
	q := memqueue.New(memqueue.Config{})
	ids := q.Send(memqueue.Message{Group: "g", Body: []byte("one")}, memqueue.Message{Group: "g", Body: []byte("two")})
	s := q.Open()
	m := take(t, s, 1)[0]
	if got := q.ReceiveCount(ids[0]); got != 1 {
		t.Errorf("got %d receives, want 1", got)
	}
	settlement := queue.Settlement{
		Disposition: queue.DeadLettered, Reason: deadletter.Permanent, Detail: "why", Identity: "hash", Attempts: 3,
	}
	if err := s.DeadLetter(t.Context(), m, settlement); err != nil {
		t.Fatal(err)
	}
	if q.Len() != 1 || q.ReceiveCount(ids[0]) != 0 {
		t.Errorf("got %d messages and %d receives, want one message left and no receives for the dead letter",
			q.Len(), q.ReceiveCount(ids[0]))
	}
	dead := q.DeadLetters()
	if len(dead) != 1 || dead[0].ID != ids[0] || !reflect.DeepEqual(dead[0].Settlement, settlement) ||
		string(dead[0].Body) != "one" || dead[0].Group != "g" {
		t.Fatalf("got %+v, want the message with its settlement", dead)
	}
	dead[0].Body[0] = 'X'
	if got := string(q.DeadLetters()[0].Body); got != "one" {
		t.Errorf("got %q after a reader changed its copy", got)
	}
	if m := take(t, s, 1)[0]; m.ID != ids[1] {
		t.Errorf("got %s, want the group's second message after the first was dead-lettered", m.ID)
	}
}

func TestReceiveCanReturnSeveralMessagesFromOneGroup(t *testing.T) {
	t.Parallel()
	q := memqueue.New(memqueue.Config{})
	ids := q.Send(memqueue.Message{Group: "a"}, memqueue.Message{Group: "b"}, memqueue.Message{Group: "a"})
	for i, m := range take(t, q.Open(), 3) {
		if m.ID != ids[i] {
			t.Errorf("got %s at index %d, want %s", m.ID, i, ids[i])
		}
	}
}

func TestOnlyHeldMessagesCanBeRevoked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := memqueue.New(memqueue.Config{VisibilityTimeout: 10 * time.Second})
		ids := q.Send(memqueue.Message{}, memqueue.Message{})
		s := q.Open()
		if q.Revoke(ids[0]) || q.Revoke("nobody") {
			t.Error("revoked a message that no source holds")
		}
		first := take(t, s, 1)[0]
		if err := s.Nack(t.Context(), first, time.Minute); err != nil {
			t.Fatal(err)
		}
		if q.Revoke(ids[0]) {
			t.Error("revoked a nacked message, want its delay to be preserved")
		}
		second := take(t, s, 1)[0]
		<-time.After(10 * time.Second)
		if q.Revoke(ids[1]) {
			t.Error("revoked a message that is already visible")
		}
		select {
		case <-second.Revoked:
			t.Error("Revoked is closed, but the message was not revoked")
		default:
		}
		again := take(t, s, 1)[0]
		if !q.Revoke(ids[1]) {
			t.Fatal("failed to revoke a held message")
		}
		<-again.Revoked
		if err := s.Ack(t.Context(), again); !errors.Is(err, queue.ErrNotHeld) {
			t.Errorf("ack: got %v, want ErrNotHeld", err)
		}
		take(t, s, 1)
	})
}
