package sqs_test

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/sqs"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	adapter "github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

func TestDeadLetterNamesItsAccountIfTheDeadLetterQueueIsInAnother(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, h *harness) {
		const own, other = "000000000000", "111111111111"
		options := h.client.Options()
		options.HTTPClient = smithyhttp.ClientDoFunc(func(r *http.Request) (*http.Response, error) {
			body, err := io.ReadAll(r.Body)
			if err != nil {
				return nil, err
			}
			// The emulator has a single account.
			r.Body = io.NopCloser(strings.NewReader(strings.ReplaceAll(string(body), "/"+other, "/"+own)))
			return h.server.Client().Do(r)
		})
		h.client = sqs.New(options)
		s := h.open(adapter.Config{DeadLetterURL: strings.Replace(h.dead, own, other, 1)})
		settlement := exhausted()
		settlement.Disposition = queue.DeadLettered
		_, err := s.Settle(t.Context(), h.sendWith(s, 0, "body"), settlement)
		basetest.Must(t, err)
		basetest.WantEqual(t, "source", h.onlyDead().Attributes[deadletter.AttributeSource], own+"/work")
	})
}
