package sqs_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/sqs"

	adapter "github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/queue"
)

// A deleteInterceptor is an HTTP client that intercepts DeleteMessageBatch calls and returns canned responses. It
// simulates other SQS implementations, or a misbehaving AWS.
type deleteInterceptor struct {
	base    sqs.HTTPClient
	status  int
	respond func(entries []map[string]any) any
	calls   int
}

func (s *deleteInterceptor) Do(r *http.Request) (*http.Response, error) {
	if !strings.HasSuffix(r.Header.Get("X-Amz-Target"), ".DeleteMessageBatch") || s.respond == nil {
		return s.base.Do(r)
	}
	s.calls++
	var call map[string]any
	if err := json.NewDecoder(r.Body).Decode(&call); err != nil {
		return nil, err
	}
	body, err := json.Marshal(s.respond(entries(call)))
	if err != nil {
		return nil, err
	}
	return &http.Response{
		StatusCode: s.status, Header: http.Header{"Content-Type": {"application/x-amz-json-1.0"}},
		Body: io.NopCloser(bytes.NewReader(body)), Request: r,
	}, nil
}

// receiveThrough opens a source that uses the given HTTP client, then sends and receives one message.
func (h *harness) receiveThrough(a *deleteInterceptor) (*adapter.Source, *queue.Message) {
	h.t.Helper()
	a.base = h.server.Client()
	h.client = sqs.New(h.client.Options(), func(o *sqs.Options) { o.HTTPClient = a })
	s := h.open(adapter.Config{})
	h.send("body")
	return s, h.take(s, 1)[0]
}

type object = map[string]any

// A delete succeeds only if the response confirms it. The absence of an error is not enough.
func TestUnconfirmedDeleteIsSentAgain(t *testing.T) {
	for _, silent := range []object{
		{},
		{"Successful": []any{}},
		{"Successful": []any{object{"Id": "7"}}},
		{
			"Successful": []any{object{"Id": "-1"}},
			"Failed":     []any{object{"Id": "nobody", "Code": "x", "SenderFault": true}},
		},
	} {
		inBubble(t, func(t *testing.T, h *harness) {
			a := &deleteInterceptor{status: http.StatusOK}
			s, m := h.receiveThrough(a)
			a.respond = func([]map[string]any) any {
				if a.calls == 3 {
					return object{"Successful": []any{object{"Id": "0"}}}
				}
				return silent
			}
			if err := s.Ack(t.Context(), m); err != nil || a.calls != 3 {
				t.Errorf("response %v: got %v after %d calls, want retries until confirmed", silent, err, a.calls)
			}
			s, m = h.receiveThrough(a)
			a.respond = func([]map[string]any) any { return silent }
			if err := s.Ack(t.Context(), m); err == nil {
				t.Errorf("response %v was treated as a confirmation", silent)
			}
			if a.calls > 3+5 {
				t.Errorf("response %v: got %d calls, want at most 5", silent, a.calls-3)
			}
		})
	}
}

// SQS reports throttling with SenderFault set, even though the error is transient.
func TestThrottledEntryIsSentAgain(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		a := &deleteInterceptor{status: http.StatusOK}
		s, m := h.receiveThrough(a)
		a.respond = func([]map[string]any) any {
			if a.calls == 2 {
				return object{"Successful": []any{object{"Id": "0"}}}
			}
			return object{
				"Failed": []any{object{"Id": "0", "Code": "KmsThrottled", "SenderFault": true, "Message": "slow down"}},
			}
		}
		if err := s.Ack(t.Context(), m); err != nil || a.calls != 2 {
			t.Errorf("got %v after %d calls, want success on the second call", err, a.calls)
		}
	})
}

// Anyone who finds a receipt handle in a log could use it to delete the message.
func TestErrorsDoNotLeakReceiptHandle(t *testing.T) {
	for _, status := range []int{http.StatusOK, http.StatusBadRequest} {
		inBubble(t, func(t *testing.T, h *harness) {
			var handles []string
			a := &deleteInterceptor{status: status}
			s, m := h.receiveThrough(a)
			a.respond = func(es []map[string]any) any {
				handles = append(handles, handle(es[0]))
				message := fmt.Sprintf(
					"Value %s for parameter ReceiptHandle is invalid. Reason: The receipt handle has expired.",
					handles[0])
				if status == http.StatusOK {
					return object{
						"Failed": []any{
							object{"Id": "0", "Code": "InvalidParameterValue", "SenderFault": true, "Message": message},
						},
					}
				}
				return object{"__type": "InvalidParameterValue", "message": message}
			}
			err := s.Ack(t.Context(), m)
			if err == nil || !strings.Contains(err.Error(), "has expired") {
				t.Fatalf("got %v, want the reason", err)
			}
			if strings.Contains(err.Error()+h.log.String(), handles[0]) {
				t.Errorf("the error or log contains the receipt handle: %v", err)
			}
		})
	}
}

func TestBatchesAreCounted(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{})
		h.withBatchedAcks(s, func() {
			h.sendMany(25)
			msgs := h.take(s, 25)
			h.server.ResetCalls()
			before, messages := s.Batches()
			err := errors.Join(each(msgs, func(m *queue.Message) error { return s.Ack(t.Context(), m) })...)
			if err != nil {
				t.Errorf("acks: %v", err)
			}
			if calls, now := s.Batches(); calls-before != 3 || now-messages != 25 {
				t.Errorf("%d calls with %d messages, want 3 with 25", calls-before, now-messages)
			}
		})
	})
}
