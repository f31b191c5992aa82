package sqs_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/sqs"

	adapter "github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
)

// keepFor repeatedly extends a message's visibility timeout for the duration d, as a consumer would.
func (h *harness) keepFor(s *adapter.Source, m *queue.Message, d time.Duration) {
	h.t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); {
		elapse(min(s.Describe().VisibilityTimeout/3, time.Until(end)))
		if err := s.Extend(h.t.Context(), m); err != nil {
			h.t.Fatalf("%v before the end: %v", time.Until(end), err)
		}
	}
}

// SQS refuses to hide a message for more than twelve hours after it was received, so the source never requests that.
func TestExtensionsStopAtTwelveHourLimit(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{VisibilityTimeout: time.Hour})
		h.send("body")
		m := h.take(s, 1)[0]
		end := time.Now().Add(12 * time.Hour)
		h.keepFor(s, m, 11*time.Hour+40*time.Minute)
		if got := h.left()[0].VisibleAt; got.After(end) || got.Before(end.Add(-5*time.Second)) {
			t.Errorf("hidden until %v, want just before %v", got, end)
		}
		h.server.ResetCalls()
		elapse(19*time.Minute + 59*time.Second)
		for range 3 {
			err := s.Extend(t.Context(), m)
			if !errors.Is(err, queue.ErrCannotExtend) || errors.Is(err, queue.ErrNotHeld) {
				t.Errorf("got %v at the 12-hour limit, want ErrCannotExtend so that the handler keeps running", err)
			}
			elapse(time.Hour)
		}
		if got := h.server.CallCount("ChangeMessageVisibilityBatch"); got != 0 {
			t.Errorf("got %d calls, want none because a zero visibility timeout would requeue the message", got)
		}
		log := h.log.String()
		n := strings.Count(log, "reached the visibility limit")
		if n != 1 || !strings.Contains(log, m.ID) || !strings.Contains(log, "WARN") {
			t.Errorf("got log %q, want one warning about the message", log)
		}
		// A delete would still work, because no other worker has received the message. Any other settlement must fail,
		// so that it cannot interfere with the next receiver.
		if err := s.Nack(t.Context(), m, time.Hour); !errors.Is(err, queue.ErrNotHeld) {
			t.Errorf("nack: got %v, want ErrNotHeld", err)
		}
		if err := s.DeadLetter(t.Context(), m, exhausted()); !errors.Is(err, queue.ErrNotHeld) {
			t.Errorf("dead letter: got %v, want ErrNotHeld", err)
		}
		h.wantLeft(1)
		if got := len(h.server.Messages("work-dead")); got != 0 {
			t.Errorf("got %d dead letters, want none", got)
		}
	})
}

// A worker that has lost a message must not dead-letter it, because that would create a duplicate. After the visibility
// timeout expires, no copy is sent unless an extension succeeds first.
func TestDeadLetterFailsIfExpiredVisibilityCannotBeExtended(t *testing.T) {
	for name, another := range map[string]bool{"another worker has it": true, "nobody has it": false} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, h *harness) {
				s := h.open(adapter.Config{})
				h.send("body")
				m := h.take(s, 1)[0]
				remove := h.server.Inject(awstest.FailBefore("ChangeMessageVisibilityBatch",
					http.StatusServiceUnavailable, "ServiceUnavailable"))
				h.failToExtendFor(s, m, time.Minute)
				if another {
					elapse(time.Minute)
					remove()
					h.take(h.open(adapter.Config{}), 1)
				}
				err := s.DeadLetter(t.Context(), m, exhausted())
				if err == nil || errors.Is(err, queue.ErrNotHeld) != another {
					t.Errorf("got %v, want an error; ErrNotHeld: %v", err, another)
				}
				h.wantKept(0)
			})
		})
	}
}

// SQS and its emulators report a stale receipt handle in several ways. Each must become ErrNotHeld, with an error
// message that explains the cause.
func TestStaleReceiptHandleReturnsErrNotHeld(t *testing.T) {
	const invalid = "Value AQEB for parameter ReceiptHandle is invalid. Reason: "
	for _, c := range []struct{ code, message, want string }{
		{"ReceiptHandleIsInvalid", "The input receipt handle is invalid.", "its receipt handle is no longer valid"},
		{"MessageNotInflight", "", "the message is not in flight"},
		{"AWS.SimpleQueueService.MessageNotInflight", "gone", "the message is not in flight"},
		{"com.amazonaws.sqs#ReceiptHandleIsInvalid", "bad", "its receipt handle is no longer valid"},
		{"InvalidParameterValue", invalid + "The receipt handle has expired.", "its receipt handle has expired"},
		{
			"InvalidParameterValue",
			invalid + "Message does not exist or is not available for visibility timeout change.",
			"the message is not in flight",
		},
		{"InvalidParameterValue", "The input receipt handle is bad.", "its receipt handle is no longer valid"},
		{"InvalidParameterValue", "Total VisibilityTimeout for the message is beyond the limit [43200 seconds].", ""},
		{"InternalError", invalid, ""},
	} {
		for _, single := range []bool{false, true} {
			for call, do := range map[string]func(t *testing.T, s *adapter.Source, m *queue.Message) error{
				"ack": func(t *testing.T, s *adapter.Source, m *queue.Message) error {
					return s.Ack(t.Context(), m)
				},
				"nack": func(t *testing.T, s *adapter.Source, m *queue.Message) error {
					return s.Nack(t.Context(), m, 0)
				},
				"extend": func(t *testing.T, s *adapter.Source, m *queue.Message) error {
					return s.Extend(t.Context(), m)
				},
				"dead letter": func(t *testing.T, s *adapter.Source, m *queue.Message) error {
					return s.DeadLetter(t.Context(), m, exhausted())
				},
			} {
				t.Run(fmt.Sprintf("%s %s single %v", c.code, call, single), func(t *testing.T) {
					inBubble(t, func(t *testing.T, h *harness) {
						if single { // the whole call is rejected
							h.reject(c.code, c.message)
						} else {
							h.rewriteResponses(func(body string) string {
								if !strings.Contains(body, `"Successful"`) {
									return body
								}
								return fmt.Sprintf(
									`{"Successful":[],"Failed":[{"Id":"0","SenderFault":true,"Code":%q,"Message":%q}]}`,
									c.code, c.message)
							})
						}
						s := h.open(adapter.Config{})
						h.send("body")
						m := h.take(s, 1)[0]
						err := do(t, s, m)
						if err == nil || errors.Is(err, queue.ErrNotHeld) != (c.want != "") ||
							!strings.Contains(err.Error(), c.want) {
							t.Errorf("got %v, want ErrNotHeld with %q", err, c.want)
						}
						if c.want == "" || call != "nack" && call != "extend" {
							return
						}
						err = s.Extend(t.Context(), m)
						if !errors.Is(err, queue.ErrNotHeld) || !strings.Contains(err.Error(), "earlier call") {
							t.Errorf("next extension: got %v, want ErrNotHeld that mentions the earlier call", err)
						}
					})
				})
			}
		}
	}
}

// reject makes every batch call fail as a whole.
func (h *harness) reject(code, message string) {
	h.client = sqs.New(h.client.Options(), func(o *sqs.Options) {
		o.HTTPClient = rejectingClient{h.server.Client(), code, message}
	})
}

type rejectingClient struct {
	base          *http.Client
	code, message string
}

func (c rejectingClient) Do(q *http.Request) (*http.Response, error) {
	if !strings.HasSuffix(q.Header.Get("X-Amz-Target"), "Batch") {
		return c.base.Do(q)
	}
	return &http.Response{
		StatusCode: http.StatusBadRequest,
		Header:     http.Header{"Content-Type": {"application/x-amz-json-1.0"}}, Request: q,
		Body: io.NopCloser(strings.NewReader(fmt.Sprintf(`{"__type":%q,"message":%q}`, c.code, c.message))),
	}, nil
}

// ErrNotHeld interrupts a running handler, so an outage of SQS alone must not cause it.
func TestMessageIsStillHeldAfterALongOutage(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{})
		h.send("body")
		m := h.take(s, 1)[0]
		remove := h.server.Inject(awstest.FailBefore("ChangeMessageVisibilityBatch",
			http.StatusServiceUnavailable, "ServiceUnavailable"))
		h.failToExtendFor(s, m, 5*time.Minute)
		remove()
		h.keepFor(s, m, time.Minute)
		if got := h.left()[0].VisibleAt; !got.After(time.Now()) {
			t.Errorf("visible since %v, want it hidden again", got)
		}
	})
}

// failToExtendFor is like keepFor, but expects every extension to fail because of an outage.
func (h *harness) failToExtendFor(s *adapter.Source, m *queue.Message, d time.Duration) {
	h.t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); {
		elapse(s.Describe().VisibilityTimeout / 3)
		if err := s.Extend(h.t.Context(), m); err == nil || errors.Is(err, queue.ErrNotHeld) {
			h.t.Fatalf("got %v, want an error other than ErrNotHeld", err)
		}
	}
}
