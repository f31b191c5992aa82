package provider_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"sync/atomic"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/store/memstore"
)

func ExampleNewHTTPClient() {
	var payments atomic.Int32
	bank := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/refunds" {
			payments.Add(1)
			panic(http.ErrAbortHandler) // The bank pays, and then the connection breaks.
		}
	}))
	defer bank.Close()

	client := provider.NewHTTPClient()
	post := func(path string) error {
		req, err := http.NewRequestWithContext(context.Background(), http.MethodPost, bank.URL+path, nil)
		if err != nil {
			return err
		}
		req.Header.Set("Idempotency-Key", "refund-17")
		resp, err := client.Do(req)
		if err != nil {
			return err
		}
		return resp.Body.Close()
	}

	// http.DefaultClient would reuse the login's connection, and send the refund again when that connection broke.
	fmt.Println("login failed:", post("/login") != nil)
	fmt.Println("refund failed:", post("/refunds") != nil)
	fmt.Println("payments:", payments.Load())
	// Output:
	// login failed: false
	// refund failed: true
	// payments: 1
}

func ExampleError() {
	bank := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusPaymentRequired)
	}))
	defer bank.Close()

	transfer := func(ctx context.Context, downstreamKey string) (string, error) {
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, bank.URL, nil)
		if err != nil {
			return "", dedupe.NotCommitted(err)
		}
		req.Header.Set("Idempotency-Key", downstreamKey)
		resp, err := provider.NewHTTPClient().Do(req)
		if err == nil {
			defer func() { _ = resp.Body.Close() }()
		}
		if err := provider.Error(ctx, resp, err); err != nil {
			return "", err
		}
		return resp.Header.Get("Transfer-Id"), nil
	}

	client, err := dedupe.NewClient(memstore.New(), dedupe.Config{})
	if err != nil {
		log.Print(err)
		return
	}
	key := dedupe.Key{Operation: "payout", ID: "p-1"}
	_, err = dedupe.Do(context.Background(), client, key, []byte(`{}`), dedupe.AtMostOnce(),
		func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return dedupe.Step(ctx, op, "transfer", transfer)
		})
	fmt.Println("declined:", errors.Is(err, dedupe.ErrDeclined))
	// Output: declined: true
}

func ExampleReadOnly() {
	bank := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Result", "the bank has served "+r.URL.Path)
	}))
	defer bank.Close()
	post := func(ctx context.Context, path string, header http.Header) (string, error) {
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, bank.URL+path, nil)
		if err != nil {
			return "", dedupe.NotCommitted(err)
		}
		req.Header = header
		resp, err := provider.NewHTTPClient().Do(req)
		if err != nil {
			return "", provider.Error(ctx, nil, err)
		}
		defer func() { _ = resp.Body.Close() }()
		return resp.Header.Get("Result"), provider.Error(ctx, resp, nil)
	}
	login := func(ctx context.Context) (string, error) { return post(ctx, "/token", http.Header{}) }
	pay := func(ctx context.Context, token, downstreamKey string) (string, error) {
		return post(ctx, "/transfers", http.Header{"Authorization": {token}, "Reference": {downstreamKey}})
	}

	// Both requests go to the same host. Without ReadOnly, the step would block the second one.
	transfer := func(ctx context.Context, downstreamKey string) (string, error) {
		token, err := login(provider.ReadOnly(ctx))
		if err != nil {
			return "", dedupe.Unavailable(dedupe.NotCommitted(err)) // The payment was not yet requested.
		}
		return pay(ctx, token, downstreamKey)
	}

	client, err := dedupe.NewClient(memstore.New(), dedupe.Config{})
	if err != nil {
		log.Print(err)
		return
	}
	key := dedupe.Key{Operation: "payout", ID: "p-1"}
	reply, err := dedupe.Do(context.Background(), client, key, []byte(`{}`), dedupe.AtMostOnce(),
		func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return dedupe.Step(ctx, op, "transfer", transfer)
		})
	fmt.Println(reply.Value, err)
	// Output: the bank has served /transfers <nil>
}

func classifyBank(r provider.Response) provider.Classification {
	var body struct{ Code string }
	_ = json.Unmarshal(r.Body, &body) // A gateway's error page has no code.
	switch body.Code {
	case "CAPTURE_NOT_ALLOWED", "REFUSED":
		return dedupe.Permanent
	case "KEY_REUSED": // An earlier request with this key may have gone through.
		return provider.Inconclusive
	}
	return nil // The status has its usual meaning.
}

func ExampleClassifier() {
	bank := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, `{"code":"CAPTURE_NOT_ALLOWED"}`, http.StatusForbidden)
	}))
	defer bank.Close()

	capture := func(ctx context.Context, downstreamKey string) (string, error) {
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, bank.URL, nil)
		if err != nil {
			return "", dedupe.NotCommitted(err)
		}
		req.Header.Set("Idempotency-Key", downstreamKey)
		resp, err := provider.NewHTTPClient().Do(req)
		if err == nil {
			defer func() { _ = resp.Body.Close() }()
		}
		if err := provider.Classifier(classifyBank).Error(ctx, resp, err); err != nil {
			return "", err
		}
		return resp.Header.Get("Capture-Id"), nil
	}

	client, err := dedupe.NewClient(memstore.New(), dedupe.Config{})
	if err != nil {
		log.Print(err)
		return
	}
	key := dedupe.Key{Operation: "capture", ID: "o-52"}
	_, err = dedupe.Do(context.Background(), client, key, []byte(`{}`), dedupe.AtMostOnce(),
		func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return dedupe.Step(ctx, op, "capture", capture)
		})
	fmt.Println("declined:", errors.Is(err, dedupe.ErrDeclined))
	// Output: declined: true
}

// The SDK in this example exposes only the status code, not the full HTTP response.
func ExampleStatusError() {
	bank := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusPaymentRequired)
	}))
	defer bank.Close()
	sdkCharge := func(ctx context.Context, downstreamKey string) (status int, err error) {
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, bank.URL+"/charges/"+downstreamKey, nil)
		if err != nil {
			return 0, err
		}
		resp, err := provider.NewHTTPClient().Do(req)
		if err != nil {
			return 0, err
		}
		return resp.StatusCode, errors.Join(errors.New("the card was declined"), resp.Body.Close())
	}

	charge := func(ctx context.Context, op *dedupe.Operation) (string, error) {
		return dedupe.Step(ctx, op, "charge", func(ctx context.Context, downstreamKey string) (string, error) {
			status, err := sdkCharge(ctx, downstreamKey)
			if err := provider.StatusError(ctx, status, nil, err); err != nil {
				return "", err
			}
			return downstreamKey, nil // The charge succeeded, and this provider has no ids of its own.
		})
	}
	client, err := dedupe.NewClient(memstore.New(), dedupe.Config{})
	if err != nil {
		log.Print(err)
		return
	}
	key := dedupe.Key{Operation: "charge", ID: "order-17"}
	_, err = dedupe.Do(context.Background(), client, key, []byte(`{}`), dedupe.AtMostOnce(), charge)
	fmt.Println("failed permanently:", errors.Is(err, dedupe.ErrFailed))
	// Output: failed permanently: true
}

// A 422 usually means a decline, but this bank also returns it when a key is reused. In that case the earlier request
// may have made the payment.
func ExampleInconclusive() {
	bank := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, `{"code":"KEY_REUSED"}`, http.StatusUnprocessableEntity)
	}))
	defer bank.Close()
	classifier := provider.Classifier(func(r provider.Response) provider.Classification {
		if bytes.Contains(r.Body, []byte("KEY_REUSED")) {
			return provider.Inconclusive
		}
		return nil
	})

	capture := func(ctx context.Context, downstreamKey string) (string, error) {
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, bank.URL+"/captures/"+downstreamKey, nil)
		if err != nil {
			return "", dedupe.NotCommitted(err)
		}
		resp, err := provider.NewHTTPClient().Do(req)
		if err == nil {
			defer func() { _ = resp.Body.Close() }()
		}
		if err := classifier.Error(ctx, resp, err); err != nil {
			return "", err
		}
		return downstreamKey, nil // The capture succeeded, and this provider has no ids of its own.
	}

	client, err := dedupe.NewClient(memstore.New(), dedupe.Config{})
	if err != nil {
		log.Print(err)
		return
	}
	key := dedupe.Key{Operation: "capture", ID: "o-53"}
	_, _ = dedupe.Do(context.Background(), client, key, []byte(`{}`), dedupe.AtMostOnce(),
		func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return dedupe.Step(ctx, op, "capture", capture)
		})
	status, err := dedupe.StatusOf[string](context.Background(), client, key)
	fmt.Println(status.State, err)
	// Output: unknown <nil>
}
