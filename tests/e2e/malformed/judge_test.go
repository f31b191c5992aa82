package malformed_test

import (
	"context"
	"fmt"
	"log/slog"
	"runtime"
	"runtime/metrics"
	"sync"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store/dynamo"
)

// The number of messages that a test sends, and the minimum number of them that must be malformed.
var (
	messages  = basetest.UsualOrExhaustive(300, 18_000)
	malformed = basetest.UsualOrExhaustive(150, 10_000)
)

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler))
	m.Run()
}

const operation = "refund"

// A checker observes one worker and compares the outcome of each message with the expected one.
type checker struct {
	mu      sync.Mutex
	sent    map[string]*input // by message id
	open    map[string]bool   // IDs of messages not yet acked or dead-lettered
	done    chan struct{}     // closed when all messages are settled
	effects map[string]int    // number of handler runs per key
	dead    int
	wrong   []string
	max     uint64 // peak live heap, in bytes
	min     int    // minimum number of malformed messages required
}

func newChecker(least int) *checker {
	return &checker{
		min: least, sent: map[string]*input{}, open: map[string]bool{},
		done: make(chan struct{}), effects: map[string]int{},
	}
}

// expect registers a sent message and its expected outcome.
func (j *checker) expect(id string, s *input) { j.sent[id], j.open[id] = s, true }

func (j *checker) recordEffect(op *dedupe.Operation) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.effects[op.Key().ID]++
}

func (j *checker) observe(_ context.Context, e consumer.Event) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if len(j.open)%64 == 0 {
		j.max = max(j.max, liveHeap())
	}
	s, known := j.sent[e.MessageID]
	switch {
	case !known:
		j.wrong = append(j.wrong, "event for a message that was never sent: "+e.MessageID)
		return
	case e.Disposition == queue.Nacked: // The message will be redelivered.
		return
	case e.Disposition == queue.DeadLettered && s.reusesKey && e.Reason == deadletter.KeyReuse:
		j.dead++
	case e.Disposition == queue.DeadLettered && s.reason != "" && e.Reason == s.reason:
		j.dead++
	case e.Disposition == queue.Acked && s.reason == "":
	default:
		j.wrong = append(j.wrong, fmt.Sprintf("%s: got %v, %q, %v, want %q",
			s.kind, e.Disposition, e.Reason, e.Err, s.reason))
	}
	if j.open[e.MessageID] {
		if delete(j.open, e.MessageID); len(j.open) == 0 {
			close(j.done)
		}
	}
}

// work runs a worker until every message is settled and the broker is empty, then checks the outcomes and memory use.
func (j *checker) work(t *testing.T, transport string, source queue.Source, store *dynamo.Store, left func() int) {
	t.Helper()
	handler := consumer.JSON(func(_ context.Context, op *dedupe.Operation, r struct{ N int }) (int, error) {
		j.recordEffect(op)
		return r.N, nil
	})
	c, err := consumer.New(consumer.Config{
		Operation: operation, Source: source, Store: store, Handler: handler,
		Recovery: dedupe.AtLeastOnce(), Tenant: consumer.TenantAttribute(tenantName), Observe: j.observe,
	})
	if err != nil {
		t.Fatal(err)
	}
	sent, before := 0, allocated()
	for _, s := range j.sent {
		sent += len(s.body) + 1000
		for _, a := range s.attrs {
			sent += len(a.Value)
		}
	}
	runtime.GC()
	atFirst := liveHeap()
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- c.Run(ctx) }()
	select {
	case <-j.done:
		for range 24 * 60 {
			if left() == 0 {
				break
			}
			time.Sleep(time.Minute)
		}
	case err := <-ended:
		t.Fatalf("the worker exited early: %v", err)
	case <-time.After(24 * time.Hour): // in fake time
		j.mu.Lock()
		for id := range j.open {
			t.Errorf("%s (%s) was never acked or dead-lettered", j.sent[id].kind, id)
		}
		j.mu.Unlock()
	}
	stop()
	if err := <-ended; err != nil {
		t.Errorf("the worker exited with %v", err)
	}
	if n := left(); n != 0 {
		t.Errorf("%d messages are left", n)
	}
	j.checkOutcomes(t)
	checkMemory(t, len(j.sent), sent, int(allocated()-before), int(j.max)-int(atFirst))
	basetest.AddSummaryLine(t,
		"bad input over %s: %d messages of %d kinds, %d of them malformed; "+
			"%d dead-lettered with the right reason, %d operations took effect once each; peak heap growth %d MiB",
		transport, len(j.sent), j.kinds(), j.malformed(), j.dead, len(j.effects), (int(j.max)-int(atFirst))>>20)
}

// checkMemory checks that total allocations are proportional to the amount of data sent, and that the live heap grew by
// no more than that amount plus a fixed allowance. Both figures include the server and clients, which run in the same
// process.
func checkMemory(t *testing.T, messages, sent, allocated, more int) {
	t.Helper()
	t.Logf("%d MiB sent, %d MiB allocated, peak heap growth %d MiB", sent>>20, allocated>>20, more>>20)
	if most := 150*sent + messages<<18; allocated > most {
		t.Errorf("%d MiB were allocated, want at most %d", allocated>>20, most>>20)
	}
	if most := 256<<20 + sent; more > most { // The broker stores each dead-lettered message twice.
		t.Errorf("the live heap grew by %d MiB, want at most %d", more>>20, most>>20)
	}
}

func (j *checker) kinds() int {
	seen := map[string]bool{}
	for _, s := range j.sent {
		seen[s.kind] = true
	}
	return len(seen)
}

// malformed counts the messages that must always be dead-lettered.
func (j *checker) malformed() (n int) {
	for _, s := range j.sent {
		if s.reason != "" {
			n++
		}
	}
	return n
}

func (j *checker) checkOutcomes(t *testing.T) {
	t.Helper()
	if n := j.malformed(); n < j.min {
		t.Errorf("%d messages were malformed, want at least %d", n, j.min)
	}
	for i, w := range j.wrong {
		if i == 20 {
			t.Errorf("and %d more", len(j.wrong)-i)
			break
		}
		t.Error(w)
	}
	want := map[string]bool{}
	for _, s := range j.sent {
		if s.reason == "" {
			want[s.key] = true
		}
	}
	for key, n := range j.effects {
		if n != 1 || !want[key] {
			t.Errorf("%.50q took effect %d times, want once if valid, else never (valid: %v)", key, n, want[key])
		}
	}
	if len(j.effects) != len(want) {
		t.Errorf("%d operations took effect, want %d", len(j.effects), len(want))
	}
}

// liveHeap returns the size of the live heap after the last garbage collection, including the in-process server.
func liveHeap() uint64 { return read("/gc/heap/live:bytes") }

func allocated() uint64 { return read("/gc/heap/allocs:bytes") }

func read(name string) uint64 {
	s := []metrics.Sample{{Name: name}}
	metrics.Read(s)
	return s[0].Value.Uint64()
}
