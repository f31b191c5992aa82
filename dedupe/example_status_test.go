package dedupe_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/memstore"
)

// refundStatus reports a refund's status to the logged-in customer.
func refundStatus(client *dedupe.Client) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		key := dedupe.Key{Tenant: customerOf(r), Operation: "refund", ID: r.PathValue("order")}
		status, err := dedupe.StatusOf[string](r.Context(), client, key)
		switch {
		case errors.Is(err, dedupe.ErrMalformedKey):
			http.NotFound(w, r)
		case err != nil:
			slog.ErrorContext(r.Context(), "failed to read refund status", "err", err)
			http.Error(w, "please try again later", http.StatusServiceUnavailable)
		default:
			w.Header().Set("Content-Type", "application/json")
			_ = json.NewEncoder(w).Encode(map[string]string{
				"state": string(status.State), "amount": status.Labels["amount"], "id": status.ProviderIDs["refund"],
			})
		}
	}
}

// customerOf is a placeholder for your own authentication.
func customerOf(*http.Request) string { return "ann" }

// This example serves an HTTP endpoint that lets customers check the status of a refund.
func ExampleStatusOf() {
	client, err := dedupe.NewClient(memstore.New(), dedupe.Config{})
	if err != nil {
		fmt.Println(err)
		return
	}
	mux := http.NewServeMux()
	mux.Handle("GET /refunds/{order}", refundStatus(client))

	// Simulate a worker that pays one refund and times out waiting for the bank's response to another.
	for order, response := range map[string]error{"order-17": nil, "order-18": context.DeadlineExceeded} {
		refund := func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return dedupe.Step(ctx, op, "refund", func(context.Context, string) (string, error) {
				return "re_91", response
			})
		}
		key := dedupe.Key{Tenant: "ann", Operation: "refund", ID: order}
		labels := dedupe.Labels(map[string]string{"amount": "12.00 EUR"})
		_, _ = dedupe.Do(context.Background(), client, key, []byte(`{}`), dedupe.AtMostOnce(), refund, labels)
	}

	for _, order := range []string{"order-17", "order-18", "order-19"} {
		response := httptest.NewRecorder()
		request := httptest.NewRequestWithContext(context.Background(), http.MethodGet, "/refunds/"+order, nil)
		mux.ServeHTTP(response, request)
		fmt.Print(response.Body)
	}
	// Output:
	// {"amount":"12.00 EUR","id":"re_91","state":"completed"}
	// {"amount":"12.00 EUR","id":"","state":"unknown"}
	// {"amount":"","id":"","state":"not_seen"}
}
