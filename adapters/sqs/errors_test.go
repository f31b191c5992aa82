package sqs_test

import (
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/sqs"

	adapter "github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// A failed receive returns immediately without retrying, so that the consumer's backoff controls the call rate. The
// same source can still be used for the next receive.
func TestFailedReceiveReturnsWithoutRetrying(t *testing.T) {
	for code, setup := range map[string]bool{
		"AWS.SimpleQueueService.NonExistentQueue": true,
		"com.amazonaws.sqs#QueueDoesNotExist":     true,
		"AccessDeniedException":                   true,
		"UnrecognizedClientException":             true,
		"KmsAccessDenied":                         true,
		"KmsDisabled":                             true,
		"KmsInvalidKeyUsage":                      true,
		"KmsInvalidState":                         true,
		"KmsNotFound":                             true,
		"KmsOptInRequired":                        true,
		"KmsThrottled":                            false,
		"InternalError":                           false,
		"ServiceUnavailable":                      false,
		"ThrottlingException":                     false,
		"RequestTimeTooSkewed":                    false,
	} {
		t.Run(code, func(t *testing.T) {
			inBubble(t, func(t *testing.T, h *harness) {
				s := h.open(adapter.Config{})
				h.send("body")
				status := http.StatusInternalServerError
				if setup {
					status = http.StatusBadRequest
				}
				h.server.Inject(awstest.FailBefore("ReceiveMessage", status, code).Once())
				before := time.Now()
				_, err := s.Receive(t.Context(), 1)
				wantError(t, err, setup, "sqs: receive from work in region eu-west-1")
				if got := h.server.CallCount("ReceiveMessage"); got != 1 || time.Since(before) > 0 {
					t.Errorf("got %d calls in %v, want one call and no delay", got, time.Since(before))
				}
				h.take(s, 1)
			})
		})
	}
}

const (
	secretKey  = "jane@example.com-4242"
	secretBody = `{"card":"of Jane Roe"}`
)

// Errors and logs must not reveal message bodies, keys, or receipt handles, which can be used to delete messages.
func TestErrorsDoNotLeakSecrets(t *testing.T) {
	const down = http.StatusInternalServerError
	for name, c := range map[string]struct {
		fault awstest.Fault
		fail  func(t *testing.T, h *harness, s *adapter.Source, m *queue.Message) error
	}{
		"ack": {
			awstest.FailBefore("DeleteMessageBatch", down, "InternalError"),
			func(t *testing.T, _ *harness, s *adapter.Source, m *queue.Message) error {
				return s.Ack(t.Context(), m)
			},
		},
		"ack entry": {
			awstest.FailEntries("DeleteMessageBatch", true, 0),
			func(t *testing.T, _ *harness, s *adapter.Source, m *queue.Message) error {
				return s.Ack(t.Context(), m)
			},
		},
		"nack entry": {
			awstest.FailEntries("ChangeMessageVisibilityBatch", false, 0),
			func(t *testing.T, _ *harness, s *adapter.Source, m *queue.Message) error {
				return s.Nack(t.Context(), m, 0)
			},
		},
		"nack of a message that is gone": { // The SQS error includes the receipt handle.
			awstest.Fault{Operation: "none"},
			func(t *testing.T, h *harness, s *adapter.Source, m *queue.Message) error {
				h.purge()
				return s.Nack(t.Context(), m, 0)
			},
		},
		"extension of a message that is gone": {
			awstest.Fault{Operation: "none"},
			func(t *testing.T, h *harness, s *adapter.Source, m *queue.Message) error {
				h.purge()
				return s.Extend(t.Context(), m)
			},
		},
		"dead letter is not sent": {
			awstest.FailBefore("SendMessage", http.StatusBadRequest, "InvalidMessageContents"),
			func(t *testing.T, _ *harness, s *adapter.Source, m *queue.Message) error {
				return s.DeadLetter(t.Context(), m, queue.Settlement{Reason: deadletter.Permanent})
			},
		},
		"original of a dead letter is not deleted": {
			awstest.FailEntries("DeleteMessageBatch", false, 0),
			func(t *testing.T, _ *harness, s *adapter.Source, m *queue.Message) error {
				return s.DeadLetter(t.Context(), m, queue.Settlement{Reason: deadletter.Permanent})
			},
		},
		"receive": {
			awstest.FailBefore("ReceiveMessage", down, "InternalError"),
			func(t *testing.T, _ *harness, s *adapter.Source, _ *queue.Message) error {
				_, err := s.Receive(t.Context(), 1)
				return err
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, h *harness) {
				handle := h.spyHandle()
				s := h.open(adapter.Config{})
				send(t, h.client, h.queue, queue.Message{Body: []byte(secretBody), Attributes: []queue.Attribute{
					{Name: queue.DefaultKeyAttribute, Value: []byte(secretKey)},
					{Name: "Bytes", Value: []byte(secretKey), Binary: true},
				}})
				m := h.take(s, 1)[0]
				h.server.Inject(c.fault)
				err := c.fail(t, h, s, m)
				if err == nil {
					t.Fatal("got no error")
				}
				if *handle == "" {
					t.Fatal("the receipt handle was not seen")
				}
				for _, text := range []string{err.Error(), h.log.String()} {
					for _, secret := range []string{secretKey, "Jane Roe", *handle} {
						if strings.Contains(text, secret) {
							t.Errorf("%q leaks %q", text, secret)
						}
					}
				}
			})
		})
	}
}

func (h *harness) purge() {
	h.t.Helper()
	if _, err := h.client.PurgeQueue(h.t.Context(), &sqs.PurgeQueueInput{QueueUrl: &h.queue}); err != nil {
		h.t.Fatal(err)
	}
}

// spyHandle captures the receipt handle from SQS responses. It affects only sources that are opened afterward.
func (h *harness) spyHandle() *string {
	handle := new(string)
	h.rewriteResponses(func(body string) string {
		if _, after, ok := strings.Cut(body, `"ReceiptHandle":"`); ok {
			*handle, _, _ = strings.Cut(after, `"`)
		}
		return body
	})
	return handle
}

// Messages beyond the limit would be requeued immediately, raising their receive count each time.
func TestAPollAsksForNoMoreThanItsLimit(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{})
		h.sendMany(12)
		h.server.ResetCalls()
		for _, limit := range []int{1, 7, 100} {
			if _, err := s.Receive(t.Context(), limit); err != nil {
				t.Fatal(err)
			}
		}
		for i, want := range []float64{1, 7, 10} {
			if got := h.calls("ReceiveMessage")[i]["MaxNumberOfMessages"]; got != want {
				t.Errorf("poll %d asked for %v, want %v", i, got, want)
			}
		}
	})
}

// Exceeding the quota of in-flight messages is a transient error and does not lose any messages.
func TestOverLimitErrorIsTransientAndExplained(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{})
		h.send("m")
		for _, code := range []string{"OverLimit", "com.amazonaws.sqs#OverLimit", "AWS.SimpleQueueService.OverLimit"} {
			h.server.Inject(awstest.FailBefore("ReceiveMessage", http.StatusForbidden, code).Once())
			_, err := s.Receive(t.Context(), 10)
			if err == nil || errors.Is(err, queue.ErrMisconfigured) || !strings.Contains(err.Error(), "in flight") ||
				!strings.Contains(err.Error(), "higher quota") {
				t.Errorf("%s: got %v, want a transient error that explains the in-flight quota", code, err)
			}
		}
		if m := h.take(s, 1)[0]; m.ReceiveCount != 1 {
			t.Errorf("received %d times, want once", m.ReceiveCount)
		}
	})
}
