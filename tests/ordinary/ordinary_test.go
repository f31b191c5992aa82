//go:build long

package ordinary_test

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

// These addresses exist only in an in-memory network, so that the tests can run in fake time.
const (
	bankURL                 = "http://127.0.0.1:8001"
	loginURL                = "http://127.0.0.1:8002"
	containerCredentialsURL = "http://127.0.0.1:8003/role"
)

func TestClientWorksOrItsErrorsAdviceDoes(t *testing.T) {
	forEachClientAndRecovery(t, func(t *testing.T, s *shop, pay, withReadOnly payFunc) {
		err := s.deliver(pay)
		if withReadOnly != nil && s.blocksRetries {
			if err == nil || !strings.Contains(err.Error(), "provider.ReadOnly") || s.bank.payments() != 0 {
				t.Fatalf("got %v after %d payments, want advice and no payment", err, s.bank.payments())
			}
			err = s.finish(withReadOnly)
		}
		if err != nil || s.bank.payments() != 1 {
			t.Errorf("got %v after %d payments, want success after one", err, s.bank.payments())
		}
	})
}

// The clients keep their own retries, which is how most programs begin.
func TestClientPaysOnceIfAGatewayHidesThePayment(t *testing.T) {
	forEachClientAndRecovery(t, func(t *testing.T, s *shop, pay, withReadOnly payFunc) {
		s.bank.hidesFirstPayment = true
		if withReadOnly != nil {
			pay = withReadOnly
		}
		want := 1
		if s.recoveryName == "AtLeastOnce" {
			want = 2
		}
		if err := s.finish(pay); err != nil || s.bank.payments() != want {
			t.Errorf("got %v after %d payments, want success after %d", err, s.bank.payments(), want)
		}
	})
}

func forEachClientAndRecovery(t *testing.T, f func(t *testing.T, s *shop, pay, withReadOnly payFunc)) {
	t.Helper()
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", containerCredentialsURL)
	for name, c := range clients() {
		for _, recovery := range []string{"AtLeastOnce", "SameKey", "Lookup", "Void", "AtMostOnce"} {
			t.Run(name+" under "+recovery, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { f(t, newShop(t, recovery), c.pay, c.withReadOnly) })
			})
		}
	}
}

// A bank counts its payments, and also serves tokens and credentials.
type bank struct {
	honorsKeys        bool
	hidesFirstPayment bool // the first payment is answered with a 502

	mu   sync.Mutex
	keys []string
}

func (b *bank) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	body := `{"id": "re_1"}`
	switch r.URL.Path {
	case "/token":
		body = `{"access_token": "t", "expires_in": 3600}`
	case "/role":
		body = `{"AccessKeyId": "id", "SecretAccessKey": "s", "Token": "t", "Expiration": "2100-01-01T00:00:00Z"}`
	default:
		if b.pay(r.Header.Get("Idempotency-Key")) && b.hidesFirstPayment {
			http.Error(w, "bad gateway", http.StatusBadGateway)
			return
		}
	}
	w.Header().Set("Content-Type", "application/json")
	_, _ = io.WriteString(w, body)
}

func (b *bank) pay(key string) (first bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	first = len(b.keys) == 0
	if !b.honorsKeys || !slices.Contains(b.keys, key) {
		b.keys = append(b.keys, key)
	}
	return first
}

func (b *bank) payments() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.keys)
}

func (b *bank) find(_ context.Context, q reconcile.Query) (id string, found bool, _ error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !slices.Contains(b.keys, q.DownstreamKey) {
		return "", false, nil
	}
	return "re_1", true, nil
}

// A shop makes one payment under one recovery.
type shop struct {
	t             *testing.T
	bank          *bank
	transport     *http.Transport
	client        *dedupe.Client
	key           dedupe.Key
	recovery      dedupe.Recovery
	recoveryName  string
	blocksRetries bool
}

func newShop(t *testing.T, recovery string) *shop {
	t.Helper()
	b := &bank{honorsKeys: recovery == "SameKey"}
	network, server := &kfake.VirtualNetwork{}, &http.Server{Handler: b, ReadHeaderTimeout: time.Minute}
	for _, addr := range []string{"127.0.0.1:8001", "127.0.0.1:8002", "127.0.0.1:8003"} {
		listener, err := network.Listen("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		go func() { _ = server.Serve(listener) }()
	}
	t.Cleanup(func() { _ = server.Close() })
	client, err := dedupe.NewClient(memstore.New(), dedupe.Config{Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	return &shop{
		t: t, bank: b, transport: &http.Transport{DialContext: network.DialContext},
		client: client, key: dedupe.Key{Operation: "pay", ID: "p-1"},
		recoveryName: recovery, blocksRetries: recovery != "AtLeastOnce" && recovery != "SameKey",
		recovery: map[string]dedupe.Recovery{
			"AtLeastOnce": dedupe.AtLeastOnce(), "SameKey": dedupe.SameKey(24 * time.Hour),
			"Lookup": reconcile.Lookup(2*time.Minute, b.find), "Void": reconcile.Void(2*time.Minute, b.find),
			"AtMostOnce": dedupe.AtMostOnce(),
		}[recovery],
	}
}

// deliver handles the message once, and then waits until any lookup is due.
func (s *shop) deliver(pay payFunc) error {
	defer time.Sleep(2 * time.Hour)
	_, err := dedupe.Do(s.t.Context(), s.client, s.key, []byte("{}"), s.recovery,
		func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return dedupe.Step(ctx, op, "pay", func(ctx context.Context, key string) (string, error) {
				return "re_1", pay(ctx, s.transport, key)
			})
		})
	return err
}

// finish redelivers the message until it succeeds, or returns the fourth delivery's error.
func (s *shop) finish(pay payFunc) (err error) {
	for range 4 {
		if s.recoveryName == "AtMostOnce" {
			s.resolveAsOperator()
		}
		if err = s.deliver(pay); err == nil {
			break
		}
	}
	return err
}

func (s *shop) resolveAsOperator() {
	ctx, eng := s.t.Context(), engine.FromClient(s.client)
	rec, err := eng.Load(ctx, s.key)
	if err == nil && rec.State == store.StateUnknown {
		id, found, _ := s.bank.find(ctx, reconcile.Query{DownstreamKey: rec.DownstreamKey("pay", 0)})
		_, err = eng.ApplyEvent(ctx, rec, rules.Resolve{
			To: store.StateRetryable, Operator: "ann", NewOwner: "ann", Reason: "asked the bank",
			StepTookEffect: found, ProviderID: id,
		})
	}
	if err != nil {
		s.t.Fatal(err)
	}
}
