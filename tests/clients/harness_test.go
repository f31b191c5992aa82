// Package clients_test tests third-party clients inside steps that are not protected by an idempotency key, and in the
// Kafka consumer loops from the documentation. It is a separate module to keep these clients out of users' builds.
package clients_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

const (
	completed = store.StateCompleted
	unknown   = store.StateUnknown
)

// A call is the body of a step.
type call = func(ctx context.Context) error

// inStep runs f as the only step of an operation, and returns the record's state.
func inStep(t *testing.T, recovery dedupe.Recovery, f call) store.State {
	t.Helper()
	client, err := dedupe.NewClient(memstore.New(), dedupe.Config{Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Error(err)
		return 0
	}
	key := dedupe.Key{Operation: "pay", ID: "p-1"}
	_, _ = dedupe.Do(t.Context(), client, key, []byte("{}"), recovery,
		func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return dedupe.Step(ctx, op, "pay", func(ctx context.Context, _ string) (string, error) {
				return "id", f(ctx)
			})
		})
	rec, err := engine.FromClient(client).Load(t.Context(), key)
	if err != nil {
		t.Error(err)
	}
	return rec.State
}

// guarded runs f in an AtMostOnce step, where claimonce blocks repeated HTTP requests.
func guarded(t *testing.T, f call) store.State {
	t.Helper()
	return inStep(t, dedupe.AtMostOnce(), f)
}

// post sends a POST request with an Idempotency-Key header, which allows net/http to retry it automatically.
func post(ctx context.Context, client *http.Client, url string) error {
	return postWith(ctx, client, url, http.Header{"Idempotency-Key": {"k"}})
}

func postWith(ctx context.Context, client *http.Client, url string, header http.Header) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader("{}"))
	if err != nil {
		return err
	}
	req.Header = header
	resp, err := client.Do(req)
	if err == nil {
		_, _ = io.Copy(io.Discard, resp.Body)
		_ = resp.Body.Close()
	}
	return provider.Error(ctx, resp, err)
}

// A bank is a fake provider that ignores idempotency keys. It counts a payment as soon as a request's headers arrive,
// unless the request matches a more specific route, such as /token.
type bank struct {
	*httptest.Server

	routes   *http.ServeMux
	payments atomic.Int32
}

// newBank starts a bank that speaks HTTP/1 or HTTP/2. If first is not nil, it handles the first payment request.
func newBank(t *testing.T, protocol int, first http.HandlerFunc) *bank {
	t.Helper()
	b := &bank{routes: http.NewServeMux()}
	b.routes.HandleFunc("/receipt", func(http.ResponseWriter, *http.Request) {})
	b.routes.HandleFunc("/token", respond(`{"access_token": "t", "expires_in": 3600}`))
	b.routes.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		n := b.payments.Add(1)
		_, _ = io.Copy(io.Discard, r.Body)
		if n == 1 && first != nil {
			first(w, r)
			return
		}
		respond(`{"id": "re_1"}`)(w, r)
	})
	b.Server = httptest.NewUnstartedServer(b.routes)
	b.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	b.EnableHTTP2 = protocol == 2
	b.StartTLS()
	t.Cleanup(b.Close)
	return b
}

// want checks the record's state and the number of payments. It closes the bank first to wait for in-flight requests.
func (b *bank) want(t *testing.T, got, want store.State, payments int32) {
	t.Helper()
	b.Close()
	if paid := b.payments.Load(); got != want || paid != payments {
		t.Errorf("got %v after %d payments, want %v after %d", got, paid, want, payments)
	}
}

func respond(body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_, _ = io.WriteString(w, body)
	}
}

// status returns a handler that responds with the given status code and an error body. header holds alternating names
// and values.
func status(code int, header ...string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		for i := 0; i < len(header); i += 2 {
			w.Header().Set(header[i], header[i+1])
		}
		w.WriteHeader(code)
		_, _ = io.WriteString(w, `{"error": {"type": "api_error"}}`)
	}
}

// cut aborts the response by closing the connection (HTTP/1) or resetting the stream (HTTP/2).
func cut(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }

func onBothProtocols(t *testing.T, name string, f func(t *testing.T, protocol int)) {
	t.Helper()
	for _, protocol := range []int{1, 2} {
		t.Run(fmt.Sprintf("%s, HTTP %d", name, protocol), func(t *testing.T) {
			t.Parallel()
			f(t, protocol)
		})
	}
}

// wantNoRetry checks that a client's retry is blocked in an AtMostOnce step. To prove that the client does retry, it
// first checks that the same call pays twice in an AtLeastOnce step.
func wantNoRetry(t *testing.T, start func() (*bank, call)) {
	t.Helper()
	b, pay := start()
	b.want(t, inStep(t, dedupe.AtLeastOnce(), pay), completed, 2)
	b, pay = start()
	b.want(t, guarded(t, pay), unknown, 1)
}
