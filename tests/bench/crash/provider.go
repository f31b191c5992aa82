package crash

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"sync"

	"github.com/claimonce/claimonce/internal/testkit/fakebank"
	"github.com/claimonce/claimonce/tests/bench/task"
)

// A ProviderKind describes the capabilities of a payment provider.
type ProviderKind int

// Supported provider kinds.
const (
	HonorsKeys     ProviderKind = iota // pays once per idempotency key; supports searching and voiding keys
	Searchable                         // pays on every request, but can look up payments by key
	NoKeysNoSearch                     // pays on every request and cannot look up payments
)

// ProviderKinds lists all kinds.
func ProviderKinds() []ProviderKind { return []ProviderKind{HonorsKeys, Searchable, NoKeysNoSearch} }

func (p ProviderKind) String() string {
	return [...]string{"honors keys", "ignores keys, but can be searched", "ignores keys, and cannot be searched"}[p]
}

// A bank is the fake payment provider for one trial of the crash benchmark. It records each payment and controls when
// workers are killed. Handlers report to it before and after they pay. When the script calls for a kill, the provider
// holds (blocks) the handler's request so that the worker dies at exactly that point.
//
// Invariants:
//   - Each refund is held at most once.
//   - A held request never gets a response. It ends when its worker dies.
type bank struct {
	kind     ProviderKind
	payments *fakebank.Provider
	held     chan Refund // receives a refund when its handler is blocked; buffered for the whole script

	mu       sync.Mutex
	due      map[string]Fault // faults not yet injected, keyed by charge ID
	finished []string         // the charges whose handlers have passed their last checkpoint
}

func newBank(kind ProviderKind, script []Refund) (*bank, error) {
	cfg := fakebank.Config{KeyBehavior: fakebank.IgnoresKeys}
	if kind == HonorsKeys {
		cfg.KeyBehavior = fakebank.VoidsKeys
	}
	payments, err := fakebank.Open(cfg)
	if err != nil {
		return nil, err
	}
	b := &bank{kind: kind, payments: payments, held: make(chan Refund, len(script)), due: map[string]Fault{}}
	for _, r := range script {
		b.due[r.Charge] = r.Fault
	}
	return b, nil
}

// ServeHTTP implements [http.Handler].
func (b *bank) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch {
	case r.URL.Path == task.CheckpointPath:
		b.serveKillPoint(r)
	case r.Method == http.MethodPost && r.URL.Path == "/payments":
		b.pay(w, r)
	case b.kind == NoKeysNoSearch:
		http.Error(w, "this provider cannot be searched", http.StatusNotFound)
	default:
		b.payments.ServeHTTP(w, r)
	}
}

func (b *bank) serveKillPoint(r *http.Request) {
	charge := r.URL.Query().Get("charge")
	if r.URL.Query().Get("name") == task.BeforeCall {
		b.blockAtKillPoint(r, Refund{charge, KilledBeforeCall})
		return
	}
	b.blockAtKillPoint(r, Refund{charge, KilledAfterResponse})
	b.mu.Lock()
	defer b.mu.Unlock()
	b.finished = append(b.finished, charge)
}

// pay makes the payment but buffers the response, so that the worker can be killed before receiving it.
func (b *bank) pay(w http.ResponseWriter, r *http.Request) {
	payment, err := readPayment(r)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	response := httptest.NewRecorder()
	b.payments.ServeHTTP(response, r)
	b.blockAtKillPoint(r, Refund{payment.Reference, KilledBeforeResponse})
	w.WriteHeader(response.Code)
	_, _ = response.Body.WriteTo(w) // This fails only if the worker is gone.
}

// readPayment decodes a payment request and leaves its body ready to be read again.
func readPayment(r *http.Request) (payment fakebank.Payment, err error) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return payment, err
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	err = json.Unmarshal(body, &payment)
	return payment, err
}

// blockAtKillPoint blocks until the worker dies and then aborts the request, if the script calls for a kill at this
// point. Otherwise it returns immediately.
func (b *bank) blockAtKillPoint(r *http.Request, at Refund) {
	b.mu.Lock()
	due := b.due[at.Charge] == at.Fault
	if due {
		delete(b.due, at.Charge)
	}
	b.mu.Unlock()
	if !due {
		return
	}
	b.held <- at
	<-r.Context().Done()
	panic(http.ErrAbortHandler) // This drops the connection without a response.
}

// takeFinishedCharges returns the charges whose handlers have finished since the last call.
func (b *bank) takeFinishedCharges() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	finished := b.finished
	b.finished = nil
	return finished
}

// statement returns the charge ID of every payment made.
func (b *bank) statement() []string { return b.payments.PaidReferences() }
