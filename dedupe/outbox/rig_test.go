package outbox_test

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"strings"
	"sync"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/results"
)

// inHandler claims and runs f as the handler.
func inHandler(t *testing.T, l *dedupe.Ledger, f func(ctx context.Context, op *dedupe.Operation) error) dedupe.Report {
	t.Helper()
	a := claim(t, l, bodyA)
	wantOutcome(t, a, dedupe.OutcomeClaimed)
	return a.Operation.Run(t.Context(), func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
		return dedupe.Result{}, f(ctx, op)
	}, dedupe.RunOptions{})
}

const bodyA = `{"amount":100}`

// claim asks for the key of this package's tests.
func claim(t testing.TB, l *dedupe.Ledger, body string) dedupe.Answer {
	t.Helper()
	return claimKey(t, l, key, body)
}

func claimKey(t testing.TB, l *dedupe.Ledger, k dedupe.Key, body string) dedupe.Answer {
	t.Helper()
	a, err := l.Claim(t.Context(), request(t, l, k, body))
	if err != nil {
		t.Fatalf("claim: %v", err)
	}
	return a
}

func request(t testing.TB, l *dedupe.Ledger, k dedupe.Key, body string) dedupe.Request {
	t.Helper()
	req, err := l.Request(k, []byte(body))
	if err != nil {
		t.Fatalf("request: %v", err)
	}
	return req
}

func wantOutcome(t testing.TB, a dedupe.Answer, want dedupe.Outcome) {
	t.Helper()
	if a.Outcome != want {
		t.Fatalf("claim: got %v, want %v; the record is %s", a.Outcome, want, a.Record.State)
	}
	if (a.Operation != nil) != (want == dedupe.OutcomeClaimed) {
		t.Fatalf("claim: outcome %v with operation %v", a.Outcome, a.Operation)
	}
}

// xor is a codec that anybody can open, but only for the key that something was sealed for.
type xor struct{ fail error }

func (xor) Name() string { return "xor" }

func (x xor) Seal(_ context.Context, _ dedupe.Key, plain, binding []byte) ([]byte, error) {
	sum := sha256.Sum256(binding)
	out := bytes.Clone(sum[:4])
	for _, b := range plain {
		out = append(out, b^0x55)
	}
	return out, x.fail
}

func (x xor) Open(_ context.Context, _ dedupe.Key, sealed, binding []byte) ([]byte, error) {
	sum := sha256.Sum256(binding)
	if len(sealed) < 4 || !bytes.Equal(sum[:4], sealed[:4]) {
		return nil, errors.New("sealed for another key")
	}
	out := []byte{}
	for _, b := range sealed[4:] {
		out = append(out, b^0x55)
	}
	return out, x.fail
}

func random(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.Read(b)
	return b
}

// completing runs a handler that returns a result.
func completing(t *testing.T, l *dedupe.Ledger, res dedupe.Result, also ...func(*dedupe.Operation)) dedupe.Record {
	t.Helper()
	s := claim(t, l, bodyA).Operation.Run(t.Context(),
		func(_ context.Context, op *dedupe.Operation) (dedupe.Result, error) {
			for _, f := range also {
				f(op)
			}
			return res, nil
		}, dedupe.RunOptions{})
	if s.State != dedupe.StateCompleted || s.Err != nil {
		t.Fatalf("got %v, %v, want completed", s.State, s.Err)
	}
	return s.Record
}

func keeper(t *testing.T, cfg results.Config) *results.Keeper {
	t.Helper()
	k, err := results.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return k
}

// lookedAt is the record as a person looks at it before deciding.
func lookedAt(ctx context.Context, l *dedupe.Ledger, key dedupe.Key) dedupe.Record {
	rec, _ := l.Load(ctx, key)
	rec.Key = key
	return rec
}

// register is what a store must be and no more: a compare-and-swap map.
type register struct {
	mu      sync.Mutex
	records map[string]dedupe.Record
	swaps   int
	loads   int
}

func newRegister() *register { return &register{records: map[string]dedupe.Record{}} }

func (r *register) Load(_ context.Context, key dedupe.Key) (dedupe.Record, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.loads++
	return r.records[key.StoreID()].Clone(), nil
}

func (r *register) Swap(
	_ context.Context, key dedupe.Key, expect dedupe.Expect, next dedupe.Record,
) (dedupe.Record, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.swaps++
	stored := r.records[key.StoreID()]
	if !expect.Met(stored) {
		return stored.Clone(), dedupe.ErrConflict
	}
	r.records[key.StoreID()] = next.Clone()
	return next.Clone(), nil
}

func (r *register) get(key dedupe.Key) dedupe.Record {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.records[key.StoreID()].Clone()
}

func (r *register) put(rec dedupe.Record) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.records[rec.Key.StoreID()] = rec.Clone()
}

// calls gives the numbers of calls since the last question.
func (r *register) calls() (loads, swaps int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	loads, swaps = r.loads, r.swaps
	r.loads, r.swaps = 0, 0
	return loads, swaps
}

// errStore is what a failed call says: it may or may not have landed.
var errStore = errors.New("connection reset")

func newLedger(t testing.TB, s dedupe.Store, cfg dedupe.Config) *dedupe.Ledger {
	t.Helper()
	cfg.DownstreamMemory = cmp.Or(cfg.DownstreamMemory, dedupe.Forever)
	l, err := dedupe.NewLedger(s, cfg)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

var byMode = map[string]dedupe.Config{
	"rerun": {OnAbandoned: dedupe.Rerun}, "marked": {OnAbandoned: dedupe.RerunUnlessBegun},
	"reconcile": {OnAbandoned: dedupe.Reconcile},
}

// postOffice keeps what was sent; fail are the answers of the next calls, of which the messages went out all the same.
type postOffice struct {
	mu   sync.Mutex
	sent []outbox.Dispatch
	fail []error
}

func (p *postOffice) send(_ context.Context, d outbox.Dispatch) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sent = append(p.sent, d)
	if len(p.fail) > 0 {
		err := p.fail[0]
		p.fail = p.fail[1:]
		return err
	}
	return nil
}

func (p *postOffice) config(mode dedupe.Mode) dedupe.Config {
	return dedupe.Config{OnAbandoned: mode, Outbox: outbox.New(outbox.SendFunc(p.send))}
}

func sendingTo(t *testing.T, to ...string) func(*dedupe.Operation) {
	t.Helper()
	return func(op *dedupe.Operation) {
		for _, q := range to {
			err := outbox.Send(t.Context(), op, dedupe.Outgoing{
				To: q, Attributes: map[string]string{"Kind": "receipt"}, Body: []byte("paid"),
			})
			if err != nil {
				t.Errorf("send: %v", err)
			}
		}
	}
}

// picky is a sender that refuses what its destination would.
type picky struct {
	postOffice
	asked []outbox.Dispatch
}

func (p *picky) Send(ctx context.Context, d outbox.Dispatch) error { return p.send(ctx, d) }

func (p *picky) Check(d outbox.Dispatch) error {
	p.asked = append(p.asked, d)
	switch d.Messages[0].To {
	case "nowhere":
		return errors.New("no such queue")
	case "panics":
		panic("boom")
	}
	d.Messages[0].Body[0] = 'X' // a check that writes changes nothing
	return nil
}

// incompressible is text of which compression makes no less than five eighths.
func incompressible(n int) string {
	var b strings.Builder
	for b.Len() < n {
		b.WriteString(rand.Text())
	}
	return b.String()[:n]
}

var key = dedupe.Key{Tenant: "acme", Operation: "refund", ID: "refund-4711"}
