package sqs_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	adapter "github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// The source uses the queue's visibility timeout unless Config overrides it.
// Reported elsewhere: a library overrode the queue's 150 s visibility timeout with 30 s, so slow handlers ran
// repeatedly. https://github.com/Particular/NServiceBus/issues/6197
func TestQueueVisibilityTimeoutAppliesUnlessOverridden(t *testing.T) {
	for _, c := range []struct {
		name       string
		configured time.Duration
		want       time.Duration
	}{
		{"queue default", 0, 150 * time.Second},
		{"configured", 60 * time.Second, 60 * time.Second},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newHarness(t, map[string]string{"VisibilityTimeout": "150"})
				s := h.open(adapter.Config{VisibilityTimeout: c.configured})
				h.send("body")
				m := h.take(s, 1)[0]
				if got := s.Describe().VisibilityTimeout; got != c.want {
					t.Errorf("got visibility %v, want %v", got, c.want)
				}
				for _, call := range h.calls("ReceiveMessage") {
					if v, ok := call["VisibilityTimeout"]; ok && v != c.want.Seconds() {
						t.Errorf("requested visibility timeout %v, want none or %v", v, c.want)
					}
				}
				other := h.open(adapter.Config{VisibilityTimeout: c.configured})
				before := time.Now()
				h.take(other, 1)
				if got := time.Since(before); got != c.want {
					t.Errorf("redelivered after %v, want %v", got, c.want)
				}
				if err := s.Extend(t.Context(), m); !errors.Is(err, queue.ErrNotHeld) {
					t.Errorf("got %v, want ErrNotHeld", err)
				}
			})
		})
	}
}

// SQS returns only the attributes that a receive requests, so the key would otherwise appear to be missing.
// Reported elsewhere: the key seemed missing because the receive didn't request it.
// https://github.com/softwaremill/elasticmq/pull/106
func TestReceiveRequestsAllAttributes(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{})
		send(t, h.client, h.queue, queue.Message{
			Body: []byte("body"), Attributes: []queue.Attribute{{Name: "Operation-Key", Value: []byte("k")}},
		})
		m := h.take(s, 1)[0]
		if v, ok, err := m.Attribute("operation-key"); v != "k" || !ok || err != nil {
			t.Errorf("got %q, %v, %v, want k", v, ok, err)
		}
		if m.ReceiveCount != 1 || !m.SentAt.Equal(time.Now()) {
			t.Errorf("got %d receives, sent at %v, want 1 and %v", m.ReceiveCount, m.SentAt, time.Now())
		}
		if m.Group != "" {
			t.Errorf("got group %q, want none on a standard queue", m.Group)
		}
	})
}

func TestLastPollReportsTimeOfLatestResponse(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{})
		if got := s.Describe().LastPoll(); !got.IsZero() {
			t.Errorf("LastPoll() = %v before any poll, want the zero time", got)
		}
		start := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Second)
		defer cancel()
		_, _ = s.Receive(ctx, 10) // The queue is empty.
		if got := s.Describe().LastPoll().Sub(start); got != 40*time.Second {
			t.Errorf("last poll after %v, want 40s, the time of the second response", got)
		}
	})
}

// The messages in a lost response are already invisible, so if the SDK retried the receive, the queue would appear to
// be empty.
func TestReceiveIsNotRetriedAfterLostResponse(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{})
		h.send("body")
		h.server.Inject(awstest.DropResponse("ReceiveMessage").Once())
		if _, err := s.Receive(t.Context(), 10); err == nil || errors.Is(err, queue.ErrMisconfigured) {
			t.Errorf("got %v, want a transient error", err)
		}
		if got := h.server.CallCount("ReceiveMessage"); got != 1 {
			t.Errorf("the SDK sent %d receives, want 1", got)
		}
		if m := h.take(s, 1)[0]; m.ReceiveCount != 2 {
			t.Errorf("got ReceiveCount %d, want 2 because the lost response counts as a receive", m.ReceiveCount)
		}
	})
}

// A silently dropped connection must not block Receive forever.
func TestUnansweredPollTimesOut(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{})
		h.server.Inject(awstest.Delay("ReceiveMessage", 24*time.Hour, 0).Once())
		before := time.Now()
		if _, err := s.Receive(t.Context(), 10); err == nil || t.Context().Err() != nil {
			t.Errorf("got %v, want an error", err)
		}
		if got := time.Since(before); got > 2*time.Minute {
			t.Errorf("Receive took %v, want at most 2m", got)
		}
		h.send("body")
		h.take(s, 1)
	})
}

// receiveAndCancel calls Receive, cancels it after one second, and checks that it returns immediately.
func (h *harness) receiveAndCancel(s *adapter.Source, limit int) {
	h.t.Helper()
	ctx, cancel := context.WithCancel(h.t.Context())
	before := time.Now()
	time.AfterFunc(time.Second, cancel)
	if msgs, err := s.Receive(ctx, limit); !errors.Is(err, context.Canceled) {
		h.t.Errorf("got %d messages and %v, want context.Canceled", len(msgs), err)
	}
	if got := time.Since(before); got != time.Second {
		h.t.Errorf("Receive returned after %v, want it to return as soon as it is canceled", got)
	}
}

func (h *harness) wantVisible(receives int) {
	h.t.Helper()
	for _, m := range h.left() {
		if m.InFlight || m.ReceiveCount != receives {
			h.t.Errorf("got InFlight %v and ReceiveCount %d, want false and %d",
				m.InFlight, m.ReceiveCount, receives)
		}
	}
}

// If Receive is canceled during a long poll, any messages that the poll returns later must be made visible again.
func TestCanceledPollReleasesItsMessages(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{})
		h.receiveAndCancel(s, 10)
		h.sendAtOnce(3)
		synctest.Wait()
		h.wantLeft(3)
		h.wantVisible(1)
		if got := h.server.CallCount("ChangeMessageVisibilityBatch"); got != 1 {
			t.Errorf("got %d calls to release the messages, want 1", got)
		}
	})
}

// If the response arrives just as the context expires, its messages must be either returned to the caller or released
// back to the queue.
func TestResponseRacingWithCancellationDoesNotLeakMessages(t *testing.T) {
	for range 50 {
		inBubble(t, func(t *testing.T, h *harness) {
			s := h.open(adapter.Config{})
			h.send("body")
			h.server.Inject(awstest.Delay("ReceiveMessage", 0, time.Second).Once())
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			msgs, _ := s.Receive(ctx, 10)
			synctest.Wait()
			if held := h.left()[0].InFlight; held != (len(msgs) == 1) {
				t.Errorf("got %d messages and InFlight %v, want either 1 and true or 0 and false", len(msgs), held)
			}
		})
	}
}

func TestNextReceiveReusesInFlightPoll(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{})
		h.receiveAndCancel(s, 10)
		time.AfterFunc(time.Second, func() { h.sendAtOnce(3) })
		msgs, err := s.Receive(t.Context(), 1)
		if err != nil || len(msgs) != 1 || msgs[0].ReceiveCount != 1 {
			t.Fatalf("got %d messages and %v, want one", len(msgs), err)
		}
		if got := h.server.CallCount("ReceiveMessage"); got != 1 {
			t.Errorf("got %d ReceiveMessage calls, want only the one that was already in flight", got)
		}
		synctest.Wait()
		inFlight := 0
		for _, m := range h.left() {
			if m.InFlight {
				inFlight++
			}
		}
		if inFlight != 1 {
			t.Errorf("%d messages are hidden, want 1 because those over the limit should be released", inFlight)
		}
	})
}

// sendAtOnce sends n messages in one batch, so that a long poll receives them together.
func (h *harness) sendAtOnce(n int) {
	h.t.Helper()
	in := &sqs.SendMessageBatchInput{QueueUrl: &h.queue}
	for i := range n {
		in.Entries = append(in.Entries, types.SendMessageBatchRequestEntry{
			Id: aws.String(string(rune('a' + i))), MessageBody: aws.String("body"),
		})
	}
	if _, err := h.client.SendMessageBatch(h.t.Context(), in); err != nil {
		h.t.Error(err)
	}
}

const receiveTime = 10 * time.Millisecond

func (h *harness) slowReceives() { h.server.Inject(awstest.Delay("ReceiveMessage", 0, receiveTime)) }

// receiveTimes calls Receive n times with the same limit and returns the total number of messages received.
func (h *harness) receiveTimes(s *adapter.Source, n, limit int) (got int) {
	h.t.Helper()
	for range n {
		msgs, err := s.Receive(h.t.Context(), limit)
		if err != nil || len(msgs) > limit {
			h.t.Fatalf("got %d messages and %v, want at most %d", len(msgs), err, limit)
		}
		got += len(msgs)
		synctest.Wait()
	}
	return got
}

func (h *harness) hidden() (n int) {
	synctest.Wait()
	for _, m := range h.left() {
		if m.InFlight {
			n++
		}
	}
	return n
}

// openWithPrefetch returns a source that has delivered 20 messages from a backlog and prefetched ten more for the next
// Receive.
func (h *harness) openWithPrefetch(cfg adapter.Config) *adapter.Source {
	h.t.Helper()
	h.sendMany(100)
	h.slowReceives()
	s := h.open(cfg)
	if got := h.receiveTimes(s, 2, 74); got != 20 || h.hidden() != 30 {
		h.t.Fatalf("got %d messages while %d are hidden, want 20 and 30", got, h.hidden())
	}
	return s
}

func TestPollsStayWithinTheLimit(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s, got, most := h.openWithPrefetch(adapter.Config{}), 20, 0
		for got < 100 {
			n := h.receiveTimes(s, 1, 25)
			most = max(most, h.hidden()-got)
			got += n
		}
		if most != 20 {
			t.Errorf("up to %d messages were requested at a time, want the two full batches that fit into 25", most)
		}
	})
}

func TestUnusedPrefetchedMessagesAreReleased(t *testing.T) {
	for visibility, kept := range map[time.Duration]time.Duration{
		3 * time.Second: 150 * time.Millisecond, time.Hour: time.Second,
	} {
		inBubble(t, func(t *testing.T, h *harness) {
			h.openWithPrefetch(adapter.Config{VisibilityTimeout: visibility})
			elapse(kept - 1)
			before := h.hidden()
			elapse(1)
			if after := h.hidden(); before != 30 || after != 20 {
				t.Errorf("%d messages are hidden just before %v and %d afterward, want 30 and 20", before, kept, after)
			}
		})
	}
}

func TestCloseReleasesPrefetchedMessagesImmediately(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.openWithPrefetch(adapter.Config{})
		start := time.Now()
		closeSource(t, s)
		if took := time.Since(start); took != 0 || h.hidden() != 0 {
			t.Errorf("Close took %v and left %d messages hidden", took, h.hidden())
		}
	})
}

func TestCloseWaitsForPollsConcurrently(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.openWithPrefetch(adapter.Config{})
		h.receiveTimes(s, 8, 74)
		start := time.Now()
		closeSource(t, s)
		if took := time.Since(start); took > pollTime {
			t.Errorf("Close took %v, want at most %v", took, pollTime)
		}
	})
}

func TestSourceReturnsToSingleLongPollAfterBurst(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.openWithPrefetch(adapter.Config{VisibilityTimeout: time.Hour})
		h.receiveTimes(s, 8, 74)
		time.AfterFunc(2*time.Second, func() { h.send("body") })
		h.receiveTimes(s, 1, 74)
		for _, n := range []int{1, 10, 10, 1} {
			h.server.ResetCalls()
			time.AfterFunc(2*time.Second, func() { h.sendAtOnce(n) })
			h.receiveTimes(s, 1, 74)
			if calls := h.calls("ReceiveMessage"); len(calls) != 1 || calls[0]["WaitTimeSeconds"] != 20.0 {
				t.Errorf("got the polls %v for %d messages, want one long poll", calls, n)
			}
		}
	})
}

// Returning the error would make the worker back off, and in the meantime the messages from the successful polls would
// be released back to the queue.
func TestPollErrorIsOnlyLoggedIfAnotherPollSucceeds(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.sendMany(20)
		s := h.open(adapter.Config{})
		h.receiveTimes(s, 1, 74)
		h.server.Inject(awstest.FailBefore("ReceiveMessage", 500, "InternalError").Once())
		h.slowReceives()
		h.receiveTimes(s, 1, 74)
		if !strings.Contains(h.log.String(), "InternalError") {
			t.Errorf("got the log %q, want the error", h.log.String())
		}
	})
}

func TestPrefetchedFIFOMessageReportsOriginalPollTime(t *testing.T) {
	inFIFO(t, func(t *testing.T, h *harness) {
		for _, group := range numbered("g", 50) {
			h.sendTo(group, "body")
		}
		h.slowReceives()
		s := h.open(adapter.Config{})
		h.receiveTimes(s, 1, 74)
		asked := time.Now()
		h.receiveTimes(s, 1, 74)
		if n := s.Describe().Prefetching(); n != 10 {
			t.Errorf("got %d messages being prefetched, want 10", n)
		}
		if msgs, err := s.Receive(t.Context(), 10); err != nil || !msgs[0].PolledAt.Equal(asked) {
			t.Errorf("got %+v and %v, want messages that were polled at %v", msgs, err, asked)
		}
	})
}

// truncatingClient is an HTTP client that simulates a broken connection by truncating the next response to a given
// action.
type truncatingClient struct {
	base   aws.HTTPClient
	action atomic.Pointer[string]
}

func (c *truncatingClient) next(action string) { c.action.Store(&action) }

func (c *truncatingClient) Do(r *http.Request) (*http.Response, error) {
	resp, err := c.base.Do(r)
	a := c.action.Load()
	if err == nil && a != nil && r.Header.Get("X-Amz-Target") == "AmazonSQS."+*a && c.action.CompareAndSwap(a, nil) {
		resp.Body = struct {
			io.Reader
			io.Closer
		}{io.MultiReader(io.LimitReader(resp.Body, 20), iotest.ErrReader(io.ErrUnexpectedEOF)), resp.Body}
	}
	return resp, err
}

func (h *harness) openTruncating(cfg adapter.Config) (*adapter.Source, *truncatingClient) {
	c := &truncatingClient{base: h.server.Client()}
	h.client = sqs.New(h.client.Options(), func(o *sqs.Options) { o.HTTPClient = c })
	return h.open(cfg), c
}

// A request whose response is truncated is retried as if no response had arrived. A retried receive on a FIFO queue
// returns the same messages, and a call that took effect is not reported as failed.
func TestCallsAreRetriedAfterTruncatedResponse(t *testing.T) {
	t.Parallel()
	inFIFO(t, func(t *testing.T, h *harness) {
		s, c := h.openTruncating(adapter.Config{WaitTime: time.Second})
		h.sendTo("g", "first")
		c.next("ReceiveMessage")
		started := time.Now()
		m := h.take(s, 1)[0]
		if waited := time.Since(started); waited >= 30*time.Second || m.ReceiveCount != 1 {
			t.Errorf("got the message after %v with ReceiveCount %d, want it from the retry", waited, m.ReceiveCount)
		}
		c.next("ChangeMessageVisibilityBatch")
		if err := s.Extend(t.Context(), m); err != nil {
			t.Errorf("extend: %v", err)
		}
		c.next("DeleteMessageBatch")
		if err := s.Ack(t.Context(), m); err != nil {
			t.Errorf("ack: %v", err)
		}
		h.sendTo("g", "second")
		c.next("SendMessage")
		if err := s.DeadLetter(t.Context(), h.take(s, 1)[0], queue.Settlement{Reason: deadletter.Failed}); err != nil {
			t.Errorf("dead letter: %v", err)
		}
		if dead := h.deadLetters(); len(dead) != 1 {
			t.Errorf("got %d dead letters, want 1 because the retry reuses the deduplication ID", len(dead))
		}
	})
}

// On a standard queue, a retry cannot recover the messages in the truncated response and would only mask their loss.
func TestTruncatedReceiveIsNotRetriedOnStandardQueue(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, h *harness) {
		s, c := h.openTruncating(adapter.Config{WaitTime: time.Second})
		h.send("body")
		c.next("ReceiveMessage")
		if msgs, err := s.Receive(t.Context(), 10); !errors.Is(err, io.ErrUnexpectedEOF) || len(msgs) > 0 {
			t.Errorf("got %d messages and %v, want none and io.ErrUnexpectedEOF", len(msgs), err)
		}
		if m := h.take(s, 1)[0]; m.ReceiveCount != 2 {
			t.Errorf("got ReceiveCount %d, want 2", m.ReceiveCount)
		}
	})
}
