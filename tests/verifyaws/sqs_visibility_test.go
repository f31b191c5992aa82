package main

import (
	"errors"
	"net/http"
	"testing"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/localstack/awstest"
	contract "github.com/claimonce/claimonce/queue"
)

// isHandleExpired duplicates the SQS adapter's error classification, so the two must stay in sync.
func TestIsHandleExpiredMatchesAdapter(t *testing.T) {
	t.Parallel()
	for code, texts := range map[string][]string{
		"ReceiptHandleIsInvalid": {"The input receipt handle is invalid."},
		"MessageNotInflight":     {"The specified message isn't in flight."},
		"InvalidParameterValue": {
			"Value AQEB for parameter ReceiptHandle is invalid. Reason: " +
				"Message does not exist or is not available for visibility timeout change.",
			"Value AQEB for parameter ReceiptHandle is invalid. Reason: The receipt handle has expired.",
			"Value 43200 for parameter VisibilityTimeout is invalid. Reason: " +
				"Total VisibilityTimeout for the message is beyond the limit [43200 seconds].",
		},
		"AccessDenied":      {"Access to the receipt handle is denied."},
		"QueueDoesNotExist": {"The specified queue does not exist."},
	} {
		for _, said := range texts {
			t.Run(code+" "+said, func(t *testing.T) {
				bubble(t, func(h *harness) {
					w := h.env()
					q, err := w.newQueue(h.Context())
					if err != nil {
						h.Fatal(err)
					}
					if _, err := q.send(h.Context(), "x"); err != nil {
						h.Fatal(err)
					}
					source, err := sqs.New(h.sqs, q.url, sqs.Config{})
					if err != nil {
						h.Fatal(err)
					}
					ms, err := source.Receive(h.Context(), 1)
					if err != nil {
						h.Fatal(err)
					}
					for _, call := range []string{"ChangeMessageVisibility", "ChangeMessageVisibilityBatch"} {
						h.server.Inject(
							awstest.FailBefore(call, http.StatusBadRequest,
								code).WithErrorFields(map[string]any{"message": said}))
					}
					mine := isHandleExpired(q.changeVisibility(h.Context(), sqsMessage{ReceiptHandle: new("x")}, 10))
					adapters := errors.Is(source.Extend(h.Context(), ms[0]), contract.ErrNotHeld)
					if mine != adapters {
						h.Errorf("isHandleExpired = %v, want %v to match the adapter", mine, adapters)
					}
				})
			})
		}
	}
}
