package sqs_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	adapter "github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
)

// size returns the number of entries in a batch request.
func size(c awstest.Call) int {
	var b map[string]any
	_ = json.Unmarshal(c.Body, &b)
	return len(entries(b))
}

func handle(entry map[string]any) string { return fmt.Sprint(entry["ReceiptHandle"]) }

// withBatchedAcks runs f while a slow delete is in flight, so that the acks made by f are batched together.
func (h *harness) withBatchedAcks(s *adapter.Source, f func()) {
	h.t.Helper()
	h.send("first")
	m := h.take(s, 1)[0]
	h.server.Inject(awstest.Delay("DeleteMessageBatch", 150*time.Millisecond, 0).Once())
	wait := runAsync(func() {
		if err := s.Ack(h.t.Context(), m); err != nil {
			h.t.Errorf("ack: %v", err)
		}
	})
	synctest.Wait()
	h.server.ResetCalls()
	f()
	wait()
}

// A batch delete can return status 200 even though one of its entries failed.
// Reported elsewhere: failed entries of a batch delete went unnoticed behind status 200.
// https://github.com/bbc/sqs-consumer/issues/193
func TestOnlyFailedBatchEntryIsRetried(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{})
		h.withBatchedAcks(s, func() {
			for i := range 10 {
				h.send(fmt.Sprint("secret body ", i))
			}
			msgs := h.take(s, 10)
			third := awstest.FailEntries("DeleteMessageBatch", false, 3).Once()
			third.Match = func(c awstest.Call) bool { return size(c) == 10 }
			h.server.Inject(third)
			h.server.Inject(func() awstest.Fault {
				again := awstest.FailEntries("DeleteMessageBatch", false, 0).Once()
				again.Match = func(c awstest.Call) bool { return size(c) == 1 }
				return again
			}())
			before := time.Now()
			err := errors.Join(each(msgs, func(m *queue.Message) error { return s.Ack(t.Context(), m) })...)
			if err != nil {
				t.Errorf("acks: %v", err)
			}
			if time.Since(before) < 100*time.Millisecond {
				t.Error("the entry was retried without a backoff")
			}
		})
		calls := h.calls("DeleteMessageBatch")
		if len(calls) != 3 || len(entries(calls[0])) != 10 ||
			len(entries(calls[1])) != 1 || len(entries(calls[2])) != 1 {
			t.Fatalf("got calls %v, want ten entries, then two retries of only the failed entry", calls)
		}
		third := handle(entries(calls[0])[3])
		if handle(entries(calls[1])[0]) != third || handle(entries(calls[2])[0]) != third {
			t.Error("the retried entry is not the one that failed")
		}
		h.wantLeft(0)
		log := h.log.String()
		if !strings.Contains(log, "InternalError") || strings.Contains(log, "secret") || strings.Contains(log, third) {
			t.Errorf("got log %q, want the error code but no payload or receipt handle", log)
		}
	})
}

func TestEntryWithSenderFaultIsNotRetried(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{})
		h.send("body")
		m := h.take(s, 1)[0]
		remove := h.server.Inject(awstest.FailEntries("DeleteMessageBatch", true, 0))
		if err := s.Ack(t.Context(), m); err == nil || !strings.Contains(err.Error(), "injected") {
			t.Errorf("got %v, want the entry's error", err)
		}
		if got := h.server.CallCount("DeleteMessageBatch"); got != 1 {
			t.Errorf("sent %d times, want once", got)
		}
		remove()
		if err := s.Ack(t.Context(), m); err != nil { // A failed ack can be retried.
			t.Errorf("ack: %v", err)
		}
		h.wantLeft(0)
	})
}

func TestAckRetriesAreBounded(t *testing.T) {
	for _, f := range []awstest.Fault{
		awstest.FailEntries("DeleteMessageBatch", false, 0),
		awstest.FailBefore("DeleteMessageBatch", http.StatusServiceUnavailable, "ServiceUnavailable"),
		awstest.DropResponse("DeleteMessageBatch"),
		awstest.Delay("DeleteMessageBatch", 24*time.Hour, 0),
	} {
		inBubble(t, func(t *testing.T, h *harness) {
			s := h.open(adapter.Config{})
			h.send("body")
			m := h.take(s, 1)[0]
			h.server.Inject(f)
			before := time.Now()
			if err := s.Ack(t.Context(), m); err == nil || errors.Is(err, queue.ErrNotHeld) {
				t.Errorf("got %v, want an error other than ErrNotHeld", err)
			}
			if got := time.Since(before); got > time.Minute {
				t.Errorf("Ack took %v, want at most 1m", got)
			}
		})
	}
}

// If an entire batch request fails, the source keeps retrying after the SDK has exhausted its own attempts.
func TestFailedBatchRequestIsRetried(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{})
		h.send("body")
		m := h.take(s, 1)[0]
		f := awstest.FailBefore("DeleteMessageBatch", http.StatusInternalServerError, "InternalError")
		f.Times = 5
		h.server.Inject(f)
		if err := s.Ack(t.Context(), m); err != nil {
			t.Errorf("ack: %v", err)
		}
		h.wantLeft(0)
	})
}

// Two deliveries of the same message are deleted in a single batch, along with eight other messages.
// Reported elsewhere: a repeated message id made AWS reject a whole batch delete.
// https://github.com/awspring/spring-cloud-aws/pull/1654
func TestDuplicateDeliveriesGetDistinctBatchEntryIDs(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{})
		h.withBatchedAcks(s, func() {
			h.sendMany(1)
			msgs := h.take(s, 1)
			elapse(31 * time.Second)
			h.sendMany(8)
			msgs = append(msgs, h.take(s, 9)...)
			if msgs[0].ID != msgs[1].ID {
				t.Fatalf("the first message was not delivered again")
			}
			h.server.Inject(awstest.Delay("DeleteMessageBatch", 150*time.Millisecond, 0).Once())
			h.send("opener")
			opener := h.take(s, 1)[0]
			wait := runAsync(func() { _ = s.Ack(t.Context(), opener) })
			synctest.Wait()
			h.server.ResetCalls()
			err := errors.Join(each(msgs, func(m *queue.Message) error { return s.Ack(t.Context(), m) })...)
			if err != nil {
				t.Errorf("acks: %v", err)
			}
			wait()
		})
		calls := h.calls("DeleteMessageBatch")
		if len(calls) != 1 || len(entries(calls[0])) != 10 {
			t.Fatalf("got %v, want one call with ten entries", calls)
		}
		if ids := entryIDs(calls[0]); len(slices.Compact(ids)) != 10 {
			t.Errorf("entry ids %v are not distinct", ids)
		}
		h.wantLeft(0)
	})
}

// When a batch entry fails, the error is returned only for the corresponding message.
func TestBatchEntryErrorsAreReportedPerMessage(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{})
		h.withBatchedAcks(s, func() {
			h.sendMany(9)
			msgs := h.take(s, 9)
			f := awstest.FailEntries("DeleteMessageBatch", true, 2, 7)
			f.Match = func(c awstest.Call) bool { return size(c) == 9 }
			h.server.Inject(f)
			errs := each(msgs, func(m *queue.Message) error { return s.Ack(t.Context(), m) })
			var failed, left []string
			for i, err := range errs {
				if err != nil {
					failed = append(failed, msgs[i].ID)
				}
			}
			for _, m := range h.left() {
				left = append(left, m.ID)
			}
			if len(failed) != 2 || !slices.Equal(sorted(failed), sorted(left)) {
				t.Errorf("acks failed for %v and the queue contains %v, want the same two messages", failed, left)
			}
		})
	})
}

func TestSingleAckIsSentImmediately(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{}).WithBatchWindow(time.Hour)
		h.send("body")
		m := h.take(s, 1)[0]
		before := time.Now()
		if err := s.Ack(t.Context(), m); err != nil || time.Since(before) != 0 {
			t.Errorf("got %v after %v, want an immediate delete", err, time.Since(before))
		}
		if err := s.Ack(t.Context(), m); err != nil {
			t.Errorf("second ack: %v", err)
		}
		if got := h.server.CallCount("DeleteMessageBatch"); got != 1 {
			t.Errorf("got %d deletes, want 1 because the second ack is a no-op", got)
		}
	})
}

// While one batch is in flight, the next one accumulates entries until it is full, the first batch completes, or the
// maximum wait elapses.
func TestAcksAreBatchedWhileDeleteIsInFlight(t *testing.T) {
	for _, c := range []struct {
		name                string
		n                   int
		gather, first, want time.Duration
	}{
		{"batch is full", 10, time.Hour, 10 * time.Second, 0},
		{"previous batch completes", 9, time.Hour, 10 * time.Second, 10 * time.Second},
		{"maximum wait elapses", 9, 0, 10 * time.Second, 200 * time.Millisecond},
	} {
		t.Run(c.name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, h *harness) {
				s := h.open(adapter.Config{}).WithBatchWindow(c.gather)
				h.sendMany(c.n + 1)
				msgs := h.take(s, c.n+1)
				h.server.Inject(awstest.Delay("DeleteMessageBatch", c.first, 0).Once())
				wait := runAsync(func() { _ = s.Ack(t.Context(), msgs[0]) })
				synctest.Wait()
				before := time.Now()
				err := errors.Join(each(msgs[1:], func(m *queue.Message) error { return s.Ack(t.Context(), m) })...)
				if err != nil {
					t.Errorf("acks: %v", err)
				}
				if got := time.Since(before); got != c.want {
					t.Errorf("the second batch was sent after %v, want %v", got, c.want)
				}
				if got := h.server.CallCount("DeleteMessageBatch"); got != 2 {
					t.Errorf("%d batches, want 2", got)
				}
				wait()
			})
		})
	}
}

// An extension can reach SQS after its caller has timed out. It must not hide a message that was nacked in the
// meantime.
func TestLateExtensionDoesNotOvertakeTheNack(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{})
		h.send("body")
		m := h.take(s, 1)[0]
		h.server.Inject(awstest.Delay("ChangeMessageVisibilityBatch", 5*time.Second, 0).Once())
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := s.Extend(ctx, m); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want context.DeadlineExceeded", err)
		}
		if err := s.Nack(t.Context(), m, 0); err != nil {
			t.Errorf("nack: %v", err)
		}
		elapse(10 * time.Second)
		h.wantVisible(1)
	})
}

func TestCanceledExtensionIsRemovedFromPendingBatch(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{})
		h.sendMany(2)
		msgs := h.take(s, 2)
		h.server.Inject(awstest.Delay("ChangeMessageVisibilityBatch", 150*time.Millisecond, 0).Once())
		wait := runAsync(func() { _ = s.Extend(t.Context(), msgs[0]) })
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		if err := s.Extend(ctx, msgs[1]); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want context.DeadlineExceeded", err)
		}
		wait()
		elapse(time.Second)
		if calls := h.calls("ChangeMessageVisibilityBatch"); len(calls) != 1 || len(entries(calls[0])) != 1 {
			t.Errorf("got calls %v, want only the first extension", calls)
		}
		if err := s.Nack(t.Context(), msgs[1], 0); err != nil {
			t.Errorf("nack: %v", err)
		}
	})
}

func TestNackIsCappedAtTwelveHours(t *testing.T) {
	for _, delay := range []time.Duration{12 * time.Hour, 30 * 24 * time.Hour, math.MaxInt64} {
		inBubble(t, func(t *testing.T, h *harness) {
			s := h.open(adapter.Config{VisibilityTimeout: 2 * time.Hour})
			h.send("body")
			m := h.take(s, 1)[0]
			elapse(time.Hour)
			if err := s.Nack(t.Context(), m, delay); err != nil {
				t.Errorf("nack: %v", err)
			}
			want := time.Now().Add(11 * time.Hour)
			if got := h.left()[0].VisibleAt; got.After(want) || got.Before(want.Add(-10*time.Second)) {
				t.Errorf("delay %v: visible at %v, want just before %v", delay, got, want)
			}
		})
	}
}

func TestExtendAndNackFailAfterVisibilityTimeoutExpires(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{})
		h.sendMany(2)
		msgs := h.take(s, 2)
		elapse(31 * time.Second)
		for range 2 {
			if err := s.Extend(t.Context(), msgs[0]); !errors.Is(err, queue.ErrNotHeld) {
				t.Errorf("extend: got %v, want ErrNotHeld", err)
			}
		}
		if err := s.Nack(t.Context(), msgs[1], time.Minute); !errors.Is(err, queue.ErrNotHeld) {
			t.Errorf("nack: got %v, want ErrNotHeld", err)
		}
		// Ack still attempts the delete, because no other worker has received the message yet and its outcome may
		// already be stored.
		if err := s.Ack(t.Context(), msgs[0]); err != nil {
			t.Errorf("ack: %v", err)
		}
		h.wantLeft(1)
	})
}

func TestAckRejectsMessageFromAnotherSource(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s, other := h.open(adapter.Config{}), h.open(adapter.Config{})
		h.send("body")
		m := h.take(s, 1)[0]
		err := other.Ack(t.Context(), m)
		if err == nil || !strings.Contains(err.Error(), "not received by this source") {
			t.Errorf("got %v, want a rejection", err)
		}
		h.wantLeft(1)
	})
}

// If a server rejects a whole batch because of one invalid receipt handle, the other messages must not be reported as
// no longer held.
func TestRejectedBatchIsRetriedOneEntryAtATime(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{})
		h.sendMany(7)
		msgs := h.take(s, 7)
		h.server.Inject(awstest.Delay("ChangeMessageVisibilityBatch", 150*time.Millisecond, 0).Once())
		wait := runAsync(func() { _ = s.Extend(t.Context(), msgs[6]) })
		synctest.Wait()
		msgs = msgs[:6]
		var rejected atomic.Int32
		f := awstest.FailBefore("ChangeMessageVisibilityBatch", http.StatusBadRequest, "ReceiptHandleIsInvalid")
		f.Match = func(c awstest.Call) bool {
			if size(c) < 2 {
				return false
			}
			rejected.Add(1)
			return true
		}
		h.server.Inject(f)
		err := errors.Join(each(msgs, func(m *queue.Message) error { return s.Extend(t.Context(), m) })...)
		if err != nil {
			t.Errorf("extend: %v", err)
		}
		wait()
		if rejected.Load() == 0 {
			t.Error("no batch was rejected")
		}
	})
}
