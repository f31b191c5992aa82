package idemhttp_test

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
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

// In this example, one event is delivered twice and a second event has a forged signature. The handler runs only once.
func ExampleWebhookConfig() {
	// Read your secret from a secret store, and refuse to start if it is empty.
	secret := []byte("only for this example")
	verify := func(r *http.Request, body []byte) error { // Use your sender's SDK, if it has one.
		mac := hmac.New(sha256.New, secret)
		mac.Write(body)
		if got, _ := hex.DecodeString(r.Header.Get("Signature")); !hmac.Equal(got, mac.Sum(nil)) {
			return errors.New("wrong signature")
		}
		return nil
	}
	ship := func(w http.ResponseWriter, _ *http.Request) {
		fmt.Println("shipping")
		w.WriteHeader(http.StatusNoContent)
	}
	mux := http.NewServeMux()
	store := memstore.New()

	createdAt := func(_ *http.Request, body []byte) (time.Time, error) {
		var event struct {
			Created time.Time `json:"created"`
		}
		err := json.Unmarshal(body, &event)
		return event.Created, err
	}
	m, err := idemhttp.New(store, idemhttp.Config{
		SingleTenant: true,
		Webhook:      &idemhttp.WebhookConfig{Verify: verify, Key: idemhttp.KeyField("/id"), CreatedAt: createdAt},
	})
	if err != nil {
		log.Fatal(err)
	}
	mux.Handle("POST /webhooks", m.Once("ship", dedupe.AtLeastOnce(), http.HandlerFunc(ship)))

	deliverEvent(mux, "evt_1", secret)
	deliverEvent(mux, "evt_1", secret)
	deliverEvent(mux, "evt_2", []byte("a guess"))
	// Output:
	// shipping
	// 204
	// 204
	// 401
}

// deliverEvent simulates the webhook sender.
func deliverEvent(server http.Handler, id string, secret []byte) {
	event := fmt.Sprintf(`{"id":%q,"created":%q}`, id, time.Now().Format(time.RFC3339))
	mac := hmac.New(sha256.New, secret)
	mac.Write([]byte(event))
	w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/webhooks", strings.NewReader(event))
	r.Header.Set("Signature", hex.EncodeToString(mac.Sum(nil)))
	server.ServeHTTP(w, r)
	fmt.Println(w.Code)
}
