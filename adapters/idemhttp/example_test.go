package idemhttp_test

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"time"

	"github.com/claimonce/claimonce/adapters/idemhttp"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/memstore"
)

func ExampleJSON() {
	m, err := idemhttp.New(memstore.New(), idemhttp.Config{SingleTenant: true})
	if err != nil {
		panic(err)
	}
	pay := func(_ context.Context, _ *dedupe.Operation, cents int) (string, error) {
		fmt.Println("charging", cents)
		return "ch_1", nil
	}
	mux := http.NewServeMux()
	mux.Handle("POST /payments", idemhttp.JSON(m, "pay", dedupe.AtMostOnce(), http.StatusCreated, pay))

	for range 2 {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/payments", strings.NewReader("4200"))
		r.Header.Set("Idempotency-Key", "order-17")
		mux.ServeHTTP(w, r)
		fmt.Println(w.Code, w.Body, "replayed:", w.Header().Get("Idempotent-Replayed") == "true")
	}
	// Output:
	// charging 4200
	// 201 "ch_1" replayed: false
	// 201 "ch_1" replayed: true
}

// In this example, the function reads the card from the URL path and declines the payment. The retry gets the same
// error response without running the function again.
func ExampleFail() {
	m, err := idemhttp.New(memstore.New(), idemhttp.Config{SingleTenant: true})
	if err != nil {
		log.Fatal(err)
	}
	pay := func(ctx context.Context, _ *dedupe.Operation, _ int) (string, error) {
		fmt.Println("checking card", idemhttp.Request(ctx).PathValue("card"))
		return "", idemhttp.Fail(http.StatusPaymentRequired, "card_expired", "Try another card.")
	}
	mux := http.NewServeMux()
	mux.Handle("POST /cards/{card}", idemhttp.JSON(m, "pay", dedupe.AtMostOnce(), http.StatusCreated, pay))

	for range 2 {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/cards/7", strings.NewReader("4200"))
		r.Header.Set("Idempotency-Key", "order-17")
		mux.ServeHTTP(w, r)
		fmt.Println(w.Code, strings.Contains(w.Body.String(), "card_expired"))
	}
	// Output:
	// checking card 7
	// 402 true
	// 402 true
}

// In this example, an ordinary http.Handler charges a card in a step and then fails. The retry skips the completed
// step.
func ExampleOperation() {
	m, err := idemhttp.New(memstore.New(), idemhttp.Config{SingleTenant: true})
	if err != nil {
		log.Fatal(err)
	}
	receiptsDown := true
	pay := m.Once("pay", dedupe.AtLeastOnce(), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, err := dedupe.Step(r.Context(), idemhttp.Operation(r), "charge",
			func(context.Context, string) (string, error) {
				fmt.Println("charging")
				return "ch_1", nil
			})
		if err != nil || receiptsDown {
			http.Error(w, "try again", http.StatusInternalServerError)
			return
		}
		w.WriteHeader(http.StatusCreated)
	}))

	for range 2 {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/payments", nil)
		r.Header.Set("Idempotency-Key", "order-17")
		pay.ServeHTTP(w, r)
		fmt.Println(w.Code)
		receiptsDown = false
	}
	// Output:
	// charging
	// 500
	// 201
}

// In this example, the sender puts the event ID in a header. The sender's signature must cover that header.
func ExampleKeyFunc() {
	eventID := func(r *http.Request, _ []byte) (string, error) { return r.Header.Get("Webhook-Id"), nil }
	m, err := idemhttp.New(memstore.New(), idemhttp.Config{SingleTenant: true, Webhook: &idemhttp.WebhookConfig{
		Key:       idemhttp.KeyFunc(eventID),
		Verify:    func(*http.Request, []byte) error { return nil },                          // Check the signature.
		CreatedAt: func(*http.Request, []byte) (time.Time, error) { return time.Now(), nil }, // Use the event's time.
	}})
	if err != nil {
		log.Fatal(err)
	}
	ship := m.Once("ship", dedupe.AtLeastOnce(), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Println("shipping for", r.Header.Get("Webhook-Id"))
		w.WriteHeader(http.StatusNoContent)
	}))

	for _, id := range []string{"msg_1", "msg_1", "msg_2"} {
		r := httptest.NewRequest(http.MethodPost, "/webhooks", nil)
		r.Header.Set("Webhook-Id", id)
		ship.ServeHTTP(httptest.NewRecorder(), r)
	}
	// Output:
	// shipping for msg_1
	// shipping for msg_2
}
