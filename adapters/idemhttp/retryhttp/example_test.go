package retryhttp_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"time"

	"github.com/claimonce/claimonce/adapters/idemhttp"
	"github.com/claimonce/claimonce/adapters/idemhttp/retryhttp"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/memstore"
)

// In this example, the server makes the charge but its response is lost. The retry gets the stored response.
func Example() {
	server := flakyServer()
	defer server.Close()

	req, err := http.NewRequest(http.MethodPost, server.URL, strings.NewReader(`{"cents":100}`))
	if err != nil {
		log.Fatal(err)
	}
	req.Header.Set("Idempotency-Key", "order-1042")

	c := &http.Client{Transport: &retryhttp.Transport{Backoff: time.Millisecond}}
	resp, err := c.Do(req)
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = resp.Body.Close() }()
	fmt.Println(resp.Status, "replayed:", resp.Header.Get("Idempotent-Replayed"))
	// Output:
	// charged 100 cents
	// 201 Created replayed: true
}

// In this example, every attempt gets a 502. A gateway can return that status after the charge has gone through, so the
// payment must not be treated as failed.
func ExampleUnknownError() {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusBadGateway)
	}))
	defer server.Close()

	req, err := http.NewRequest(http.MethodPost, server.URL, strings.NewReader(`{"cents":100}`))
	if err != nil {
		log.Fatal(err)
	}
	req.Header.Set("Idempotency-Key", "order-1042")

	c := &http.Client{Transport: &retryhttp.Transport{MaxAttempts: 2, Backoff: time.Millisecond}}
	resp, err := c.Do(req)
	if unknown, ok := errors.AsType[*retryhttp.UnknownError](err); ok {
		fmt.Println("keep it pending:", unknown.Err)
		return
	}
	if err != nil {
		log.Fatal(err)
	}
	_ = resp.Body.Close()
	// Output: keep it pending: the last status was 502
}

func flakyServer() *httptest.Server {
	m, err := idemhttp.New(memstore.New(), idemhttp.Config{SingleTenant: true})
	if err != nil {
		log.Fatal(err)
	}
	pay := idemhttp.JSON(m, "pay", dedupe.AtMostOnce(), http.StatusCreated,
		func(_ context.Context, _ *dedupe.Operation, p struct {
			Cents int `json:"cents"`
		},
		) (string, error) {
			fmt.Println("charged", p.Cents, "cents")
			return "receipt", nil
		})
	var first sync.Once
	return httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		pay.ServeHTTP(w, r)
		first.Do(func() { panic(http.ErrAbortHandler) })
	}))
}
