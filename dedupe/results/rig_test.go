package results_test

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
	"time"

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

func sealing(t *testing.T) (*postOffice, *dedupe.Ledger) {
	t.Helper()
	office := &postOffice{}
	cfg := office.config(dedupe.Rerun)
	cfg.Results = keeper(t, results.Config{Codec: xor{}})
	return office, newLedger(t, newRegister(), cfg)
}

// blobs keeps blobs in memory; err is what every call is answered with meanwhile.
type blobs struct {
	mu      sync.Mutex
	data    map[string][]byte
	expires map[string]time.Time
	puts    int
	fail    []error // the answers of the next puts; their data is kept all the same
	down    error
}

func newBlobs() *blobs { return &blobs{data: map[string][]byte{}, expires: map[string]time.Time{}} }

func (b *blobs) setDown(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.down = err
}

func (b *blobs) Put(_ context.Context, id string, data []byte, expires time.Time) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.puts++
	if b.down != nil {
		return b.down
	}
	if was, ok := b.data[id]; ok && !bytes.Equal(was, data) {
		panic("other data under an id that was used before")
	}
	b.data[id], b.expires[id] = bytes.Clone(data), expires
	if len(b.fail) > 0 {
		err := b.fail[0]
		b.fail = b.fail[1:]
		return err
	}
	return nil
}

func (b *blobs) Get(_ context.Context, id string) ([]byte, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.down != nil {
		return nil, b.down
	}
	data, ok := b.data[id]
	if !ok {
		return nil, results.ErrNoBlob
	}
	return data, nil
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

func replayedResult(t *testing.T, l *dedupe.Ledger, rec dedupe.Record) dedupe.Result {
	t.Helper()
	res, err := l.Result(t.Context(), rec)
	if err != nil {
		t.Fatalf("result: %v", err)
	}
	return res
}

type panicking struct{}

func (panicking) Name() string { return "panicking" }

func (panicking) Seal(context.Context, dedupe.Key, []byte, []byte) ([]byte, error) { panic("seal") }

func (panicking) Open(context.Context, dedupe.Key, []byte, []byte) ([]byte, error) { panic("open") }

func (panicking) Put(context.Context, string, []byte, time.Time) error { panic("put") }

func (panicking) Get(context.Context, string) ([]byte, error) { panic("get") }

type named string

func (n named) Name() string { return string(n) }

func (named) Seal(_ context.Context, _ dedupe.Key, b, _ []byte) ([]byte, error) { return b, nil }

func (named) Open(_ context.Context, _ dedupe.Key, b, _ []byte) ([]byte, error) { return b, nil }

func validFor(d time.Duration) func(*dedupe.Operation) {
	return func(op *dedupe.Operation) { results.ValidUntil(op, time.Now().Add(d)) }
}

func replay(r dedupe.Replay) func(*dedupe.Operation) {
	return func(op *dedupe.Operation) { results.Replay(op, r) }
}

func keeper(t *testing.T, cfg results.Config) *results.Keeper {
	t.Helper()
	k, err := results.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return k
}

// shelfFunc is a blob store of one function, and a codec.
type shelfFunc func(ctx context.Context) error

func (f shelfFunc) Put(ctx context.Context, _ string, _ []byte, _ time.Time) error { return f(ctx) }

func (f shelfFunc) Get(context.Context, string) ([]byte, error) { return nil, results.ErrNoBlob }

func (f shelfFunc) Name() string { return "odd" }

func (f shelfFunc) Seal(ctx context.Context, _ dedupe.Key, b, _ []byte) ([]byte, error) {
	return b, f(ctx)
}

func (f shelfFunc) Open(_ context.Context, _ dedupe.Key, b, _ []byte) ([]byte, error) { return b, nil }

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

// incompressible is text of which compression makes no less than five eighths.
func incompressible(n int) string {
	var b strings.Builder
	for b.Len() < n {
		b.WriteString(rand.Text())
	}
	return b.String()[:n]
}

var key = dedupe.Key{Tenant: "acme", Operation: "refund", ID: "refund-4711"}
