package shop

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"

	"github.com/claimonce/claimonce/adapters/idemhttp"
	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// The API only accepts a payment, and the worker charges it. To connect the two, it uses a transactional outbox: the
// worker's message is stored together with the HTTP response, and is then sent to SQS. A retry with the same
// Idempotency-Key header gets the stored response. The page then polls for the worker's result.

// Order is the request body that the page sends. It has no price, because the server determines that.
type Order struct {
	Item string `json:"item"`
	Card string `json:"card"` // a token, never a card number
}

// Payment is the response body that the API returns to the page.
type Payment struct {
	Status  string `json:"status"`            // pending, confirming, paid, failed or terminated
	Receipt string `json:"receipt,omitempty"` // the provider's charge ID
}

type api struct {
	Shop

	client *dedupe.Client
}

// API returns a handler for the /payments routes, which is usable until ctx is done. cfg may be the zero value.
func (s Shop) API(ctx context.Context, cfg dedupe.Config) (http.Handler, error) {
	records := dynamo.Table(s.Table)
	sender := sqs.NewSender(sqs.SenderConfig{})
	if err := errors.Join(records.Check(ctx), sender.CheckAtStartup(ctx)); err != nil {
		return nil, err
	}
	cfg.Sender = sender
	mux, client, err := s.routes(records, cfg)
	if err != nil {
		return nil, err
	}
	// If the API crashes after storing a message, the relay sends it, even if the customer never retries.
	relay, err := outbox.NewRelay(client, operationAccept)
	if err != nil {
		return nil, err
	}
	go relay.Run(ctx)
	return mux, nil
}

func (s Shop) routes(records store.Store, cfg dedupe.Config) (http.Handler, *dedupe.Client, error) {
	cfg.Transactional = true // The handler has no side effects until its completion is stored.
	m, err := idemhttp.New(records, idemhttp.Config{Tenant: s.Customer, Dedupe: cfg})
	if err != nil {
		return nil, nil, err
	}
	a := api{s, m.Dedupe()}
	mux := http.NewServeMux()
	mux.Handle("POST /payments", idemhttp.JSON(m, operationAccept, dedupe.AtLeastOnce(), http.StatusAccepted,
		a.handleCreatePayment))
	mux.HandleFunc("GET /payments/{key}", a.handlePaymentStatus)
	return mux, m.Dedupe(), nil
}

// handleCreatePayment enqueues a charge under the customer's idempotency key. The response and the message are stored
// in a single write.
func (a api) handleCreatePayment(ctx context.Context, op *dedupe.Operation, o Order) (Payment, error) {
	if o.Item != "coffee" {
		return Payment{}, idemhttp.Fail(http.StatusUnprocessableEntity, "unknown_item", "We only sell coffee.")
	}
	body, err := json.Marshal(Charge{Card: o.Card, Amount: "24.00", Currency: "EUR"})
	if err != nil {
		return Payment{}, err
	}
	return Payment{Status: "pending"}, outbox.Send(ctx, op,
		dedupe.OutboxMessage{To: a.Queue, Key: op.Key().ID, Body: body})
}

// handlePaymentStatus looks only at the customer's own payments, so a stolen key reveals nothing.
func (a api) handlePaymentStatus(w http.ResponseWriter, r *http.Request) {
	key := dedupe.Key{Tenant: a.Customer(r), Operation: operationCharge, ID: r.PathValue("key")}
	if key.Validate() != nil {
		http.NotFound(w, r)
		return
	}
	payment, err := a.loadPayment(r.Context(), key)
	if err != nil {
		http.Error(w, "The payment cannot be read right now. Try again.", http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	_ = json.NewEncoder(w).Encode(payment)
}

// loadPayment reads the status of the worker's operation. The operation has no record while its message is still
// queued. "failed" guarantees that nothing was charged. "terminated" does not: an operator may have ended the payment,
// for example.
func (a api) loadPayment(ctx context.Context, key dedupe.Key) (Payment, error) {
	status, err := dedupe.StatusOf[string](ctx, a.client, key)
	switch {
	case err != nil:
		return Payment{}, err
	case status.State == dedupe.StateCompleted:
		return Payment{Status: "paid", Receipt: status.ProviderIDs[operationCharge]}, nil
	case status.State == dedupe.StateFailed: // Only in this state is it safe for the customer to reorder.
		return Payment{Status: "failed"}, nil
	case status.State == dedupe.StateTerminated, status.State == dedupe.StatePartial,
		status.State == dedupe.StateDeclined:
		return Payment{Status: "terminated"}, nil
	case status.State == dedupe.StateUnknown:
		return Payment{Status: "confirming"}, nil
	}
	return Payment{Status: "pending"}, nil
}
