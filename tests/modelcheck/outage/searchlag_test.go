package outage_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

// searchLag is the longest that the bank's search lags. It is short, so that an impatient caller makes few calls.
const searchLag = 8 * time.Minute

// A callFate is what happens to one request. The search shows a payment at once, or after exactly searchLag.
type callFate struct{ pays, lags, crashes bool }

// An incident is one way in which the story of a single payment can unfold. After its calls, the next one succeeds.
type incident struct {
	calls []callFate
	// inBurst adds five other failures before each call, and vouched adds a success that the search shows at once.
	inBurst, vouched bool
	voids            bool
	// An impatient caller retries every 15 seconds rather than after RetryAfter, and has no reconciler beside it.
	impatient bool
	// An ordered payment comes from a worker's message that blocks its group, and has been in its queue for days. The
	// message always returns when the worker asks, so impatient then means only that no reconciler runs, as on Lambda.
	ordered  bool
	declines declinePolicy
	// withoutHeuristics leaves only the wait for MaxSearchLag; see isolatedStore.
	withoutHeuristics bool
}

// A declinePolicy says which requests the bank declines. The response to a failed call is lost even then.
type declinePolicy uint8

const (
	declinesNothing declinePolicy = iota
	declinesRepeats               // as "already paid", or as "insufficient funds" after the first payment
	declinesAll                   // the account is closed
)

// allIncidents returns every incident with up to the given number of failed calls.
func allIncidents(maxCalls int) (all []incident) {
	const fates, settings = 6, 32
	for level := [][]callFate{nil}; len(level[0]) < maxCalls; {
		var next [][]callFate
		for _, calls := range level {
			for n := range fates {
				next = append(next, append(slices.Clip(calls), callFate{n/2 > 0, n/2 > 1, n%2 > 0}))
			}
		}
		for _, calls := range next {
			for n := range settings {
				all = append(all, incident{
					calls: calls, inBurst: n&1 > 0, vouched: n&2 > 0, voids: n&4 > 0, impatient: n&8 > 0,
					ordered: n&16 > 0,
				})
			}
		}
		level = next
	}
	return all
}

var (
	errLost     = errors.New("the connection was lost")
	errDeclined = errors.New("declined")
)

// A mortalStore loses every write once its process has crashed.
type mortalStore struct {
	store.Store

	crashed atomic.Bool
}

func (s *mortalStore) CompareAndSwap(
	ctx context.Context, key store.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	if s.crashed.Load() {
		return store.Record{}, errLost
	}
	return s.Store.CompareAndSwap(ctx, key, expect, next)
}

// An isolatedStore keeps processes from sharing what they know about outages. The payment always reaches a new process,
// which has seen no other call, so that switches off every heuristic of package outage.
type isolatedStore struct {
	store.Store

	t *testing.T
}

func (s isolatedStore) CompareAndSwap(
	ctx context.Context, key store.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	if strings.Contains(key.ID, "-burst-") {
		return store.Record{}, nil
	}
	if key.ID == "ours" && rules.IsHeld(&next) && !rules.AwaitsSearchLag(&next) {
		s.t.Error("a heuristic has held the payment")
	}
	return s.Store.CompareAndSwap(ctx, key, expect, next)
}

// A playback runs the real client and reconciler through an incident, at a bank that ignores idempotency keys.
type playback struct {
	incident

	t        *testing.T
	records  store.Store
	recovery dedupe.Recovery
	others   int

	enqueuedAt time.Time

	mu       sync.Mutex
	shownAt  map[string]time.Time // by downstream key
	payments int
}

func (p *playback) find(_ context.Context, q reconcile.Query) (id string, found bool, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	at, paid := p.shownAt[q.DownstreamKey]
	return "id", paid && !time.Now().Before(at), nil
}

func (p *playback) client(records store.Store) *dedupe.Client {
	client, err := dedupe.NewClient(records,
		dedupe.Config{ReconcileGroup: "api", Logger: slog.New(slog.DiscardHandler)})
	basetest.Must(p.t, err)
	return client
}

func (p *playback) do(
	ctx context.Context, client *dedupe.Client, id string, call func(downstreamKey string) error,
) dedupe.Reply[string] {
	reply, _ := dedupe.Do(ctx, client, dedupe.Key{Operation: "pay", ID: id}, []byte("null"), p.recovery,
		func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return dedupe.Step(ctx, op, "pay", func(_ context.Context, key string) (string, error) {
				return "id", call(key)
			})
		})
	return reply
}

func (p *playback) show(downstreamKey string, after time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.shownAt[downstreamKey] = time.Now().Add(after)
}

// sendOthers sends the other payments that accompany a call. The failed ones are completed by the next lookup.
func (p *playback) sendOthers() {
	client := p.client(p.records)
	send := func(err error) {
		p.others++
		p.do(p.t.Context(), client, fmt.Sprint("other ", p.others), func(key string) error {
			p.show(key, 0)
			return err
		})
		time.Sleep(time.Millisecond)
	}
	for i := 0; p.inBurst && i < 5; i++ {
		send(errLost)
	}
	if p.vouched {
		time.Sleep(10 * time.Second) // A process shares its news this often.
		send(nil)
	}
}

// deliver delivers the payment to a new process. It reports whether and when to deliver it again.
func (p *playback) deliver() (retryAfter time.Duration, retry bool) {
	process := &mortalStore{Store: p.records}
	ctx, exit := context.WithCancel(p.t.Context())
	defer exit()
	call := func(key string) error {
		fate, err := callFate{pays: true}, error(nil)
		if len(p.calls) > 0 {
			fate, p.calls, err = p.calls[0], p.calls[1:], errLost
			p.sendOthers()
		}
		declined := p.declines == declinesAll || p.declines == declinesRepeats && p.payments > 0
		if declined && err == nil {
			return dedupe.Permanent(errDeclined)
		}
		if fate.pays && !declined {
			p.payments++
			p.show(key, map[bool]time.Duration{true: searchLag}[fate.lags])
		}
		if fate.crashes {
			process.crashed.Store(true)
			exit()
		}
		return err
	}
	if p.ordered {
		return p.deliverOrdered(ctx, process, call)
	}
	reply := p.do(ctx, p.client(process), "ours", call)
	return reply.RetryAfter, reply.Action == dedupe.ActionRetry
}

func (p *playback) deliverOrdered(
	ctx context.Context, process *mortalStore, call func(downstreamKey string) error,
) (retryAfter time.Duration, retry bool) {
	source := workertest.NewQueue(time.Minute)
	m := workertest.NewMessage("ours", "{}")
	m.Group, m.EnqueuedAt = "seller", p.enqueuedAt
	source.Send(m)
	worker, err := consumer.New(consumer.Config{
		Source: source, Store: process, Operation: "pay", Recovery: p.recovery, Logger: slog.New(slog.DiscardHandler),
		Dedupe: dedupe.Config{ReconcileGroup: "api"},
		Handler: consumer.Call(func(_ context.Context, key string, _ struct{}) (string, error) {
			return "id", call(key)
		}),
	})
	basetest.Must(p.t, err)
	messages, _, _ := source.TakeVisible(1)
	_, err = worker.HandleBatch(ctx, messages)
	basetest.Must(p.t, err)
	return time.Until(source.EntryByID(m.ID).VisibleAt), source.UnsettledCount() > 0
}

// An ending is the operation's state once its message has left the queue, and how many times the payment was made.
type ending struct {
	state    store.State
	payments int
}

// play returns the zero ending if the message never left the queue.
func play(t *testing.T, in incident, maxSearchLag time.Duration) (end ending) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		p := &playback{incident: in, t: t, records: memstore.New(), shownAt: map[string]time.Time{}}
		if in.withoutHeuristics {
			p.records = isolatedStore{p.records, t}
		}
		p.enqueuedAt = time.Now().Add(-60 * time.Hour)
		p.recovery = reconcile.Lookup(time.Second, p.find).WithMaxSearchLag(maxSearchLag)
		if in.voids {
			p.recovery = reconcile.Void(time.Second, p.find).WithMaxSearchLag(maxSearchLag)
		}
		if !in.impatient {
			r, err := reconcile.New(p.client(p.records), "pay", p.recovery,
				reconcile.Config{ScanInterval: reconcile.NeverScan})
			basetest.Must(t, err)
			done := make(chan error)
			go func() { done <- r.Run(t.Context()) }()
			t.Cleanup(func() { basetest.Must(t, <-done) })
		}
		for deadline := time.Now().Add(6 * time.Hour); time.Now().Before(deadline); {
			retryAfter, retry := p.deliver()
			if !retry {
				rec, err := p.records.Load(t.Context(), dedupe.Key{Operation: "pay", ID: "ours"})
				basetest.Must(t, err)
				end = ending{rec.State, p.payments}
				return
			}
			time.Sleep(map[bool]time.Duration{false: retryAfter, true: 15 * time.Second}[in.impatient && !in.ordered])
		}
	})
	return end
}

func TestNothingIsPaidTwiceIfTheSearchLagsNoLongerThanStated(t *testing.T) {
	t.Parallel()
	incidents := allIncidents(basetest.UsualOrExhaustive(1, 3))
	for _, in := range incidents {
		if got := play(t, in, searchLag); got != (ending{store.StateCompleted, 1}) {
			t.Fatalf("got %+v, want one payment: %+v", got, in)
		}
	}
	t.Logf("played %d incidents", len(incidents))
}

func TestPromiseHoldsWithoutTheHeuristics(t *testing.T) {
	t.Parallel()
	basetest.SkipIfShort(t)
	for _, in := range allIncidents(basetest.UsualOrExhaustive(1, 2)) {
		in.withoutHeuristics = true
		if !in.inBurst { // Without a burst, they have nothing to act on anyway.
			continue
		}
		if got := play(t, in, searchLag); got != (ending{store.StateCompleted, 1}) {
			t.Fatalf("got %+v, want one payment: %+v", got, in)
		}
	}
}

func TestModelCatchesAnUnderstatedLag(t *testing.T) {
	t.Parallel()
	for _, stated := range []time.Duration{0, searchLag - 2*time.Minute} {
		if !slices.ContainsFunc(allIncidents(1), func(in incident) bool { return play(t, in, stated).payments > 1 }) {
			t.Errorf("got no double payment with a MaxSearchLag of %v", stated)
		}
	}
}

// A repeat reaches the bank only if the search lags by more than was stated. The wait after the decline covers as much
// again, so even then a paid operation must not fail.
func TestPaidOperationNeverFailsWhenItsRepeatIsDeclined(t *testing.T) {
	t.Parallel()
	leftToOperator := 0
	for _, in := range allIncidents(basetest.UsualOrExhaustive(1, 2)) {
		in.declines = declinesRepeats
		for _, stated := range []time.Duration{searchLag, searchLag / 2} {
			if in.voids && stated < searchLag { // This bank doesn't block keys, so Void's "not found" would be a lie.
				continue
			}
			switch got := play(t, in, stated); {
			case got == ending{store.StateUnknown, 1} && stated < searchLag:
				leftToOperator++
			case got != ending{store.StateCompleted, 1}:
				t.Fatalf("got %+v with a MaxSearchLag of %v, want one payment that has not failed: %+v",
					got, stated, in)
			}
		}
	}
	if leftToOperator == 0 {
		t.Error("no repeat was declined, so the second lookup was not tested")
	}
}

func TestRealDeclineFailsTheOperationWithoutAnOperator(t *testing.T) {
	t.Parallel()
	for _, in := range allIncidents(basetest.UsualOrExhaustive(1, 2)) {
		if slices.ContainsFunc(in.calls, func(f callFate) bool { return f.pays }) {
			continue
		}
		in.declines = declinesAll
		want := ending{store.StateFailed, 0}
		if in.ordered && !in.voids { // A second wait would block its group, so an operator decides.
			want.state = store.StateUnknown
		}
		if got := play(t, in, searchLag); got != want {
			t.Fatalf("got %+v, want %+v: %+v", got, want, in)
		}
	}
}

func TestModelCatchesALagThatOutlastsBothWaits(t *testing.T) {
	t.Parallel()
	in := incident{calls: []callFate{{pays: true, lags: true}}, declines: declinesRepeats}
	if got := play(t, in, 0); got != (ending{store.StateFailed, 1}) {
		t.Errorf("got %+v, want a paid operation that has failed", got)
	}
}
