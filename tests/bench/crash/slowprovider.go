package crash

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/claimonce/claimonce/internal/std/backoff"
	"github.com/claimonce/claimonce/internal/testkit/fakebank"
	"github.com/claimonce/claimonce/tests/bench/task"
)

// These durations are quoted in docs/benchmarks.md.
const (
	paymentTime     = 2 * time.Second
	latePaymentTime = task.CallTimeout + 15*time.Second
	searchLag       = 50 * time.Second // Stripe's is normally under a minute: https://docs.stripe.com/search
	maxLatency      = 2 * time.Minute  // longer than latePaymentTime plus searchLag
	stallTime       = 200 * time.Second
)

// A SlowProvider describes the capabilities of the payment provider in a [SlowTrial].
type SlowProvider int

// Supported slow providers.
const (
	LaggingSearch SlowProvider = iota // pays on every request; its search shows a payment after searchLag
	InstantSearch                     // pays on every request; its search shows a payment as soon as it is made
	ExpiringKeys                      // pays once per idempotency key within a day, and cannot be searched
)

// SlowProviders lists all slow providers.
func SlowProviders() []SlowProvider {
	return []SlowProvider{LaggingSearch, InstantSearch, ExpiringKeys}
}

func (p SlowProvider) String() string {
	return [...]string{
		"ignores keys, and its search lags", "ignores keys, and its search is up to date",
		"honors keys for a day, and cannot be searched",
	}[p]
}

// Searchable reports whether the provider can look up payments by key.
func (p SlowProvider) Searchable() bool { return p != ExpiringKeys }

// Limits returns what a tuned contender is told about the provider.
func (p SlowProvider) Limits() task.Limits {
	if p.Searchable() {
		return task.Limits{MaxLatency: maxLatency}
	}
	return task.Limits{KeyTTL: task.Day}
}

// Scenarios lists the scenarios that apply to the provider.
func (p SlowProvider) Scenarios() []Scenario {
	return slices.DeleteFunc(Scenarios(), func(s Scenario) bool { return s == SearchOverLimit && !p.Searchable() })
}

// A slowBank is the fake payment provider for one slow trial. It injects the failure that each charge's scenario calls
// for, and the outage if one is scheduled.
//
// Invariants:
//   - It does not know which contender is calling.
//   - A payment request that it has accepted is executed even if the client disconnects.
type slowBank struct {
	kind     SlowProvider
	payments *fakebank.Provider
	held     chan struct{} // receives a value when a handler is ready to be killed; buffered for all such handlers
	outage   providerOutage

	// These are sets of charge IDs.
	started   sync.Map // a handler has been about to call the provider
	requested sync.Map // a payment request has been accepted
	tooOld    sync.Map // a handler has left the refund to an operator
}

func newSlowBank(kind SlowProvider) (*slowBank, error) {
	cfg := fakebank.Config{KeyBehavior: fakebank.IgnoresKeys}
	if kind == ExpiringKeys {
		cfg = fakebank.Config{KeyBehavior: fakebank.ForgetsKeys, KeyTTL: task.Day}
	}
	payments, err := fakebank.Open(cfg)
	if err != nil {
		return nil, err
	}
	held := make(chan struct{}, len(chargesOf(KilledUnpaid, KilledPaid)))
	return &slowBank{kind: kind, payments: payments, held: held}, nil
}

// ServeHTTP implements [http.Handler].
func (b *slowBank) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	switch {
	case r.URL.Path == task.CheckpointPath:
		b.serveCheckpoint(r.Context(), query.Get("name"), query.Get("charge"))
	case r.Method == http.MethodPost:
		b.servePayment(w, r)
	case b.kind.Searchable():
		b.serveSearch(w, query.Get("key"))
	default:
		http.Error(w, "this provider cannot be searched", http.StatusNotFound)
	}
}

func (b *slowBank) serveCheckpoint(ctx context.Context, name, charge string) {
	switch name {
	case task.TooOld:
		b.tooOld.Store(charge, true)
	case task.BeforeCall:
		_, repeated := b.started.LoadOrStore(charge, true)
		if !repeated && belongsTo(charge, KilledUnpaid) {
			b.holdUntilKilled(ctx)
		}
		if !repeated && belongsTo(charge, Stall) {
			backoff.Sleep(ctx, stallTime)
		}
	}
}

func (b *slowBank) servePayment(w http.ResponseWriter, r *http.Request) {
	p, err := readPayment(r)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	pays, status := b.outage.admit()
	if !pays {
		w.WriteHeader(status)
		return
	}
	if b.isDownFor(p.Key) {
		w.WriteHeader(http.StatusBadGateway)
		return
	}
	_, repeated := b.requested.LoadOrStore(p.Reference, true)
	delay := paymentTime
	if !repeated && belongsTo(p.Reference, LatePayment, LateWithCopy) {
		delay = latePaymentTime
	}
	backoff.Sleep(context.WithoutCancel(r.Context()), delay)
	id, err := b.payments.Pay(p.Key, p.Reference)
	switch {
	case err != nil:
		http.Error(w, err.Error(), http.StatusInternalServerError)
	case !repeated && belongsTo(p.Reference, KilledPaid):
		b.holdUntilKilled(r.Context())
	case status != http.StatusOK:
		w.WriteHeader(status)
	case !repeated && belongsTo(p.Reference, BadGateway, Outage, SearchOverLimit):
		w.WriteHeader(http.StatusBadGateway)
	default:
		_ = json.NewEncoder(w).Encode(fakebank.Receipt{ID: id, Payment: p}) // This fails only if the client is gone.
	}
}

func (b *slowBank) serveSearch(w http.ResponseWriter, key string) {
	if b.outage.failsSearch() {
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	if b.isDownFor(key) {
		w.WriteHeader(http.StatusBadGateway)
		return
	}
	found := slices.DeleteFunc(b.payments.Payments(), func(r fakebank.Receipt) bool { return r.Key != key })
	if len(found) > 0 && belongsTo(found[0].Reference, SearchOverLimit) {
		found = found[1:] // The payment that got the 502 stays hidden, but a retry's payment appears as usual.
	}
	found = slices.DeleteFunc(found, func(r fakebank.Receipt) bool {
		return b.kind == LaggingSearch && time.Since(r.PaidAt) < searchLag || b.outage.hides(r.PaidAt)
	})
	_ = json.NewEncoder(w).Encode(found) // This fails only if the client is gone.
}

// isDownFor reports whether requests with key fail. The scenario Outage affects only its own refund, so that all
// scenarios can run at the same time.
func (b *slowBank) isDownFor(key string) bool {
	for _, r := range b.payments.Payments() {
		if r.Key == key {
			return belongsTo(r.Reference, Outage) && time.Since(r.PaidAt) < task.Day
		}
	}
	return false
}

func (b *slowBank) holdUntilKilled(ctx context.Context) {
	b.held <- struct{}{}
	<-ctx.Done()
}
