package dedupe_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/dedupe/results"
)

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

func (panicking) Name() string                                                     { return "panicking" }
func (panicking) Seal(context.Context, dedupe.Key, []byte, []byte) ([]byte, error) { panic("seal") }
func (panicking) Open(context.Context, dedupe.Key, []byte, []byte) ([]byte, error) { panic("open") }
func (panicking) Put(context.Context, string, []byte, time.Time) error             { panic("put") }
func (panicking) Get(context.Context, string) ([]byte, error)                      { panic("get") }

// A result that is left out since it is too large is told to whoever will look for it, once.
func TestResultsLeftOutAreLogged(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		cfg  dedupe.Config
		body string
		want string
	}{
		"too large, no blob store": {dedupe.Config{MaxResult: 100}, incompressible(1000), "level=WARN"},
		"not kept": {
			dedupe.Config{MaxResult: 100, Results: keeper(t, results.Config{Blobs: panicking{}})},
			incompressible(1000), "level=ERROR",
		},
		"refused by the store": {dedupe.Config{}, incompressible(1000), "level=WARN"},
		"kept":                 {dedupe.Config{MaxResult: 100}, "small", ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var said bytes.Buffer
			c.cfg.OnAbandoned, c.cfg.Logger = dedupe.Rerun, slog.New(slog.NewTextHandler(&said, nil))
			completing(t, newLedger(t, bounded{&line{register: newRegister()}}, c.cfg),
				dedupe.Result{Body: []byte(c.body)})
			got := strings.Count(said.String(), "left out")
			if got != min(len(c.want), 1) || !strings.Contains(said.String(), c.want) {
				t.Errorf("logged %q, want one line with %q", said.String(), c.want)
			}
		})
	}
}

// A record whose generation was raised is kept, and so is its blob. Of a handler that fails nothing is kept.
func TestBlobLivesAsLongAsItsRecord(t *testing.T) {
	t.Parallel()
	b, reg := newBlobs(), newRegister()
	l := newLedger(t, reg, dedupe.Config{
		OnAbandoned: dedupe.Rerun, MaxResult: 100, Results: keeper(t, results.Config{Blobs: b}),
	})
	claim(t, l, bodyA).Operation.Run(t.Context(), func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
		return dedupe.Result{Body: random(1000)}, errors.New("boom")
	}, dedupe.RunOptions{})
	if b.puts != 0 {
		t.Error("the result of a failed handler was put")
	}
	reg.put(with(reg.get(key), generation(1)))
	rec := completing(t, l, dedupe.Result{Body: random(1000)})
	if expires := b.expires[rec.Result.Blob]; !expires.IsZero() || !rec.ExpiresAt.IsZero() {
		t.Errorf("the blob expires %v, the record %v; want never", expires, rec.ExpiresAt)
	}
}

// Failures may be remembered for a shorter time than results.
func TestLIF07_FailedWindow(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := newLedger(t, newRegister(), dedupe.Config{OnAbandoned: dedupe.Rerun, FailedWindow: time.Hour})
		inHandler(t, l, func(context.Context, *dedupe.Operation) error {
			return dedupe.Permanent(errors.New("declined"))
		})
		time.Sleep(59 * time.Minute)
		wantOutcome(t, claim(t, l, bodyA), dedupe.OutcomeFailed)
		time.Sleep(2 * time.Minute)
		completing(t, l, dedupe.Result{Status: 201})
		time.Sleep(48 * time.Hour)
		wantOutcome(t, claim(t, l, bodyA), dedupe.OutcomeReplay)
	})
	_, err := dedupe.NewLedger(newRegister(), dedupe.Config{
		OnAbandoned: dedupe.Rerun, Window: time.Hour, FailedWindow: 2 * time.Hour,
	})
	if err == nil {
		t.Error("a FailedWindow longer than Window is accepted")
	}
}

// A reconciler's large answer does not replace the blob of the owner, whose completion may still arrive.
func TestBlobsOfOwnerAndReconcilerDiffer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b, ln := newBlobs(), &line{register: newRegister()}
		l := newLedger(t, ln, dedupe.Config{
			OnAbandoned: dedupe.Reconcile, MaxResult: 100, Results: keeper(t, results.Config{Blobs: b}),
		})
		op := claim(t, l, bodyA).Operation
		ln.set(neverArrives)
		done := finishing(t.Context(), op, dedupe.Result{Body: random(1000)}, nil)
		time.Sleep(2 * time.Minute)
		other := newLedger(t, ln.register, dedupe.Config{
			OnAbandoned: dedupe.Reconcile, MaxResult: 100, Results: keeper(t, results.Config{Blobs: b}),
		})
		c, err := reconcile.Take(t.Context(), other, key, reconcile.TakeOptions{})
		if err != nil {
			t.Fatal(err)
		}
		answer := random(1000)
		rec, err := c.Resolve(t.Context(), dedupe.StateCompleted, &dedupe.Result{Body: answer}, "found")
		if err != nil || rec.Result.Blob == "" ||
			!bytes.Equal(replayedResult(t, other, rec).Body, answer) || len(b.data) != 2 {
			t.Errorf("%v, stored %+v, %d blobs", err, rec.Result, len(b.data))
		}
		ln.set(noFault)
		<-done
	})
}

func keeper(t *testing.T, cfg results.Config) *results.Keeper {
	t.Helper()
	k, err := results.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return k
}
