package idemhttp_test

import (
	"testing"

	"github.com/claimonce/claimonce/adapters/idemhttp"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/idemhttptest"
	"github.com/claimonce/claimonce/store"
)

type (
	harness  struct{ *idemhttptest.Harness }
	response = idemhttptest.Response
	edit     = idemhttptest.RequestOption
	steps    = idemhttptest.HandlerSequence
)

const (
	payment, receipt          = idemhttptest.PaymentBody, idemhttptest.ReceiptBody
	pending, crashed, omitted = idemhttptest.SummaryPending, idemhttptest.SummaryHandlerFailed,
		idemhttptest.SummaryOmitted
)

// Short aliases for request options and handler building blocks.
var (
	header, key, method, body = idemhttptest.WithHeader, idemhttptest.WithKey, idemhttptest.WithMethod,
		idemhttptest.WithBody
	charge, loseResponse    = idemhttptest.Charge, idemhttptest.LoseResponse
	enqueue, crash          = idemhttptest.EnqueueOutboxMessage, idemhttptest.PanickingHandler
	set, say, flush, events = idemhttptest.HeaderSettingHandler, idemhttptest.RespondingHandler,
		idemhttptest.FlushingHandler,
		idemhttptest.EventStream
	kib, errDown = idemhttptest.TextOfKiB, idemhttptest.ErrDown
)

func newHarness(t *testing.T, store store.Store, edits ...func(*idemhttp.Config)) *harness {
	t.Helper()
	return &harness{idemhttptest.New(t, store, edits...)}
}

// under sets the recovery policy for routes that the harness creates after this call.
func (h *harness) under(recovery dedupe.Recovery) *harness {
	h.Recovery = recovery
	return h
}
