package reconcile_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

const burstSize = 10

// An outage has a client, a reconciler in another process, and a bank whose search can be frozen.
type outage struct {
	t       *testing.T
	bank    *bank
	frozen  atomic.Bool
	records *burstStore
	client  *dedupe.Client
	r       *testReconciler
	events  eventLog
	log     lockedText
}

type lockedText struct {
	sync.Mutex
	strings.Builder
}

func (l *lockedText) Write(p []byte) (int, error) {
	l.Lock()
	defer l.Unlock()
	return l.Builder.Write(p)
}

func (l *lockedText) String() string {
	l.Lock()
	defer l.Unlock()
	return l.Builder.String()
}

// A burstStore counts the calls for the shared record of a burst, and can deny them.
type burstStore struct {
	store.Store

	calls  atomic.Int64
	denied atomic.Bool
}

func (s *burstStore) check(key store.Key) error {
	if !strings.HasPrefix(key.ID, "~checkpoint-burst-") {
		return nil
	}
	if s.calls.Add(1); s.denied.Load() {
		return errors.New("access denied")
	}
	return nil
}

func (s *burstStore) Load(ctx context.Context, key store.Key) (store.Record, error) {
	if err := s.check(key); err != nil {
		return store.Record{}, err
	}
	return s.Store.Load(ctx, key)
}

func (s *burstStore) CompareAndSwap(
	ctx context.Context, key store.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	if err := s.check(key); err != nil {
		return store.Record{}, err
	}
	return s.Store.CompareAndSwap(ctx, key, expect, next)
}

func withOutage(t *testing.T, recoveryFor func(reconcile.LookupFunc) dedupe.Recovery, test func(*outage)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		o := &outage{t: t, bank: newBank(), records: &burstStore{Store: memstore.New()}}
		recovery := recoveryFor(func(ctx context.Context, q reconcile.Query) (string, bool, error) {
			_, found, err := o.bank.lookup(ctx, q)
			return "paid", found && !o.frozen.Load(), err
		})
		o.client = newClient(t, o.records, recovery)
		o.r = newTestReconciler(t, o.client, recovery, config{
			Config: reconcile.Config{Observe: o.events.observe, ScanInterval: reconcile.NeverScan, MaxLookups: 2},
			Logger: slog.New(slog.NewTextHandler(&o.log, nil)),
		})
		test(o)
	})
}

// fail makes a burst of unknown outcomes. Those with odd numbers have paid.
func (o *outage) fail() {
	for id := range burstSize {
		dedupetest.RunHandler(o.t.Context(), claim(o.t, o.client, id).Operation,
			inStep(func(_ context.Context, key string) (string, error) {
				if id%2 == 1 {
					o.bank.pay(key)
				}
				return "", errBankDown
			}))
	}
	time.Sleep(15 * time.Second)
}

// run lets the reconciler work, and redelivers the burst's messages twice a minute.
func (o *outage) run(d time.Duration) {
	defer startReconciler(o.t, o.r)()
	for range d / (30 * time.Second) {
		time.Sleep(30 * time.Second)
		for id := range burstSize {
			pay(o.t, o.client, o.bank, id)
		}
	}
}

func (o *outage) wantHeld(want int) {
	o.t.Helper()
	held := 0
	for id := range burstSize {
		if rules.IsHeld(new(recordOf(o.t, o.client, id))) {
			held++
		}
	}
	basetest.WantEqual(o.t, "held outcomes", held, want)
}

func TestOutcomesAreHeldWhileTheSearchMissesALaterPayment(t *testing.T) {
	t.Parallel()
	withOutage(t, lookupRecovery, func(o *outage) {
		o.frozen.Store(true)
		o.fail()
		pay(o.t, o.client, o.bank, "later")
		o.run(10 * time.Minute)
		if log := o.log.String(); !strings.Contains(log, "does not find a payment that succeeded") ||
			strings.Contains(log, "alert=") {
			o.t.Errorf("got %s, want a warning about the missed payment, and no alert yet", log)
		}
		o.run(3 * time.Hour)
		o.wantHeld(burstSize)
		if !strings.Contains(o.log.String(), "alert=ClaimonceOperationsFailing cause=search_lagging") {
			o.t.Error("got no alert about the lagging search")
		}
		if b := o.r.Backlog(); b.NeedsOperator > 0 {
			o.t.Errorf("got %+v, want no record to need an operator", b)
		}

		o.frozen.Store(false)
		o.run(30 * time.Minute)
		o.wantHeld(0)
		basetest.WantEqual(o.t, "payments", o.bank.payments(), burstSize+1)
		basetest.WantEqual(o.t, "alerts about a long burst", o.events.countOf(reconcile.KindLongBurst), 0)
	})
}

func TestHealthySearchEndsAHoldWithinMinutesAndFoundCountsAtOnce(t *testing.T) {
	t.Parallel()
	withOutage(t, lookupRecovery, func(o *outage) {
		o.fail()
		time.Sleep(2 * time.Minute)
		got, err := o.r.RunOnce(o.t.Context())
		basetest.Must(o.t, err)
		basetest.WantEqual(o.t, "events", got, counts{Completed: burstSize / 2, Retryable: 1})
		o.wantHeld(burstSize/2 - 1)
		o.run(3 * time.Minute)
		basetest.WantEqual(o.t, "payments", o.bank.payments(), burstSize)
	})
}

func TestOperatorsRetryReplacesAProbeThatNeverAppears(t *testing.T) {
	t.Parallel()
	var probe atomic.Pointer[dedupe.Key]
	hidesProbe := func(find reconcile.LookupFunc) dedupe.Recovery {
		return lookupRecovery(func(ctx context.Context, q reconcile.Query) (string, bool, error) {
			id, found, err := find(ctx, q)
			return id, found && (probe.Load() == nil || q.OperationKey != *probe.Load()), err
		})
	}
	withOutage(t, hidesProbe, func(o *outage) {
		o.fail()
		time.Sleep(2 * time.Minute)
		_, err := o.r.RunOnce(o.t.Context())
		basetest.Must(o.t, err)
		var held store.Record
		for id := range burstSize {
			if rec := recordOf(o.t, o.client, id); rec.State == store.StateRetryable {
				probe.Store(&rec.Key)
			} else if rules.IsHeld(&rec) {
				held = rec
			}
		}
		o.run(30 * time.Minute)
		o.wantHeld(burstSize/2 - 1)
		held, err = engine.FromClient(o.client).Load(o.t.Context(), held.Key)
		basetest.Must(o.t, err)
		_, err = engine.FromClient(o.client).ApplyEvent(o.t.Context(), held,
			rules.Resolve{To: store.StateRetryable, Operator: "ann"})
		basetest.Must(o.t, err)
		o.run(10 * time.Minute)
		basetest.WantEqual(o.t, "payments", o.bank.payments(), burstSize)
	})
}

func TestProbesEarlierPaymentDoesNotVouchForItsRetry(t *testing.T) {
	t.Parallel()
	findsAnotherPayment := func(find reconcile.LookupFunc) dedupe.Recovery {
		return lookupRecovery(func(ctx context.Context, q reconcile.Query) (string, bool, error) {
			_, found, err := find(ctx, q)
			return "an earlier payment", found, err
		})
	}
	withOutage(t, findsAnotherPayment, func(o *outage) {
		o.fail()
		o.run(5 * time.Minute) // time for two probes
		o.wantHeld(burstSize/2 - 2)
		o.run(13 * time.Minute) // The fourth probe counts, whatever its id.
		o.wantHeld(0)
	})
}

func TestVoidFunctionIsNeverCalledForAControl(t *testing.T) {
	t.Parallel()
	withOutage(t, void, func(o *outage) {
		o.fail()
		pay(o.t, o.client, o.bank, "later")
		o.run(10 * time.Minute)
		basetest.WantEqual(o.t, "payments", o.bank.payments(), burstSize+1)
		if got := strings.Join(o.bank.lookedUp, " "); strings.Contains(got, "later") {
			o.t.Errorf("got lookups for %s, want none for a completed payment", got)
		}
	})
}

func TestProcessActsOnItsOwnBurstIfItCannotShareIt(t *testing.T) {
	t.Parallel()
	withDefaultLag := func(find reconcile.LookupFunc) dedupe.Recovery { return reconcile.Lookup(maxLatency, find) }
	withOutage(t, withDefaultLag, func(o *outage) {
		o.records.denied.Store(true)
		o.frozen.Store(true)
		o.fail()
		pay(o.t, o.client, o.bank, "later")
		time.Sleep(5 * time.Minute)
		for id := range burstSize { // This is what Do and the HTTP middleware call.
			dedupetest.EngineOf(o.client).LookupIfDue(o.t.Context(), new(claim(o.t, o.client, id)))
		}
		o.wantHeld(burstSize)
		o.run(50 * time.Minute) // The other process knows only that the records are held.
		o.wantHeld(burstSize)
		o.frozen.Store(false)
		o.run(20 * time.Minute)
		basetest.WantEqual(o.t, "payments", o.bank.payments(), burstSize+1)
	})
}

func TestSuccessesNeverTouchTheSharedRecord(t *testing.T) {
	t.Parallel()
	withOutage(t, lookupRecovery, func(o *outage) {
		succeedForAnHour := func() (calls int64) {
			o.records.calls.Store(0)
			defer startReconciler(o.t, o.r)()
			for range 60 {
				pay(o.t, o.client, o.bank, time.Now().Unix())
				time.Sleep(time.Minute)
			}
			return o.records.calls.Load()
		}
		basetest.WantEqual(o.t, "calls before a burst", succeedForAnHour(), 0)
		o.fail()
		o.run(10 * time.Minute)
		basetest.WantEqual(o.t, "calls after it", succeedForAnHour(), 0)
	})
}

func TestHoldsDoNotCountTowardTheBacklogsAgeButAStuckPaymentDoes(t *testing.T) {
	t.Parallel()
	withOutage(t, lookupRecovery, func(o *outage) {
		o.frozen.Store(true)
		o.fail()
		pay(o.t, o.client, o.bank, "later")
		o.run(time.Hour)
		if since := o.r.Backlog().NeedsAttentionSince; !since.IsZero() {
			o.t.Errorf("got a backlog since %v, want none", since)
		}
		makeUnknown(o.t, newClient(o.t, o.records, dedupe.AtMostOnce()), "stuck")
		o.run(3 * time.Minute)
		basetest.WantEqual(o.t, "records that need an operator", o.r.Backlog().NeedsOperator, 1)
	})
}
