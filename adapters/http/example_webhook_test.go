package edge_test

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"log"
	"net/http"
	"os"
	"time"

	edge "github.com/claimonce/claimonce/adapters/http"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/memory"
)

func ExampleWebhookConfig() {
	secret := []byte(os.Getenv("WEBHOOK_SECRET"))
	if len(secret) == 0 {
		log.Fatal("set WEBHOOK_SECRET")
	}
	verify := func(r *http.Request, body []byte) error { // Use your sender's SDK, if it has one.
		mac := hmac.New(sha256.New, secret)
		mac.Write(body)
		if got, _ := hex.DecodeString(r.Header.Get("Signature")); !hmac.Equal(got, mac.Sum(nil)) {
			return errors.New("wrong signature")
		}
		return nil
	}
	ship := func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) }
	mux, store := http.NewServeMux(), memory.New()

	createdAt := func(_ *http.Request, body []byte) (time.Time, error) {
		var event struct {
			Created time.Time `json:"created"`
		}
		err := json.Unmarshal(body, &event)
		return event.Created, err
	}
	e, err := edge.New(store, edge.Config{
		OneTenant: true,
		Webhook:   &edge.WebhookConfig{Verify: verify, Key: edge.KeyField("/id"), CreatedAt: createdAt},
	})
	if err != nil {
		log.Fatal(err)
	}
	mux.Handle("POST /webhooks", e.Once("ship", dedupe.AtLeastOnce(), http.HandlerFunc(ship)))
}
