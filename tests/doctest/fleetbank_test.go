package doctest_test

import (
	"context"
	"net/http"
	"sync"
	"testing"

	"github.com/claimonce/claimonce/dedupe/reconcile"
)

// A loss is what happens to the first acceptable request for each payment.
type loss int

const (
	loseNothing loss = iota
	loseRequest
	loseResponse
)

// A lossyLedger is the part of a fake bank that pays. It ignores idempotency keys.
type lossyLedger struct {
	loses loss

	mu             sync.Mutex
	requests, paid map[string]int // by downstream key
}

func newLossyLedger(loses loss) *lossyLedger {
	return &lossyLedger{loses: loses, requests: map[string]int{}, paid: map[string]int{}}
}

func (l *lossyLedger) pay(w http.ResponseWriter, downstreamKey string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.requests[downstreamKey]++
	first := l.requests[downstreamKey] == 1
	if !first || l.loses != loseRequest {
		l.paid[downstreamKey]++
	}
	if first && l.loses != loseNothing {
		panic(http.ErrAbortHandler)
	}
	w.Header().Set("Payment-Id", "re_"+downstreamKey)
}

func (l *lossyLedger) find(_ context.Context, q reconcile.Query) (id string, found bool, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return "re_" + q.DownstreamKey, l.paid[q.DownstreamKey] > 0, nil
}

// wantPaidOnce checks that n payments were made, and none of them twice.
func (l *lossyLedger) wantPaidOnce(t *testing.T, n int) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	total := 0
	for _, times := range l.paid {
		total += times
	}
	if len(l.paid) != n || total != n {
		t.Errorf("got %d payments under %d keys, want %d under as many keys", total, len(l.paid), n)
	}
}
