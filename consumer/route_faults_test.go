package consumer_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/fakebank"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

const (
	shopLease     = 3 * time.Second
	shopOrders    = 33 // in each of three phases
	shopVouchers  = 3
	shopCopies    = 2          // of each message
	crashingOrder = "order-80" // The worker dies during its refund.
)

func TestRoutesSurviveAnOutageACrashAndAnUnknownType(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		want := shopReport{Jobs: 300, LateRefunds: shopOrders, RefundsAfterCrash: 1, UnknownTypeKept: true}
		if got := runShopScenario(t); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
	})
}

// A shopReport compares the jobs with the providers' effects.
type shopReport struct {
	Jobs, DoubleEffects, Lost, DeadLetters int

	LateRefunds, LateMails int  // ordered during the bank's outage, and not done at its end
	RefundsAfterCrash      int  // of crashingOrder, once the next worker has caught up
	UnknownTypeKept        bool // The vouchers came to a worker without their route, and stayed in the queue.
}

// A shopScenario holds everything that survives a crash.
type shopScenario struct {
	t         *testing.T
	queue     *memqueue.Queue
	records   *memstore.Store
	providers map[string]*fakebank.Provider // by operation
	ordered   map[string][]string           // order ids by operation
	bankDown  atomic.Bool
	workers   sync.WaitGroup
}

type shopOrder struct{ ID string }

// runShopScenario runs refunds, mails and invoices from one queue.
func runShopScenario(t *testing.T) (r shopReport) {
	t.Helper()
	s := &shopScenario{
		t: t, queue: memqueue.New(memqueue.Config{VisibilityTimeout: shopLease}),
		records: memstore.New(),
		ordered: map[string][]string{},
		providers: map[string]*fakebank.Provider{
			"refund": fakebank.New(fakebank.IgnoresKeys), "mail": fakebank.New(fakebank.HonorsKeys),
			"invoice": fakebank.New(fakebank.HonorsKeys), "voucher": fakebank.New(fakebank.HonorsKeys),
		},
	}
	t.Cleanup(s.workers.Wait)
	onlyVouchersLeft := func() bool { return s.queue.Len() <= shopVouchers*shopCopies }

	// A producer is deployed too early: no route lists its vouchers yet.
	worker := s.start("mail")
	vouchers := s.send(shopVouchers, "voucher")
	s.send(shopOrders, "refund", "mail", "invoice")
	s.await(onlyVouchersLeft)

	// The bank has an outage.
	s.bankDown.Store(true)
	s.send(shopOrders, "refund", "mail", "invoice")
	time.Sleep(4 * time.Second)
	r.LateRefunds = s.undone("refund", shopOrders)
	r.LateMails = s.undone("mail", shopOrders)
	s.bankDown.Store(false)
	s.await(onlyVouchersLeft)

	// The bank pays a refund, and the worker dies before it gets the response.
	s.send(shopOrders, "refund", "mail", "invoice")
	if !s.await(worker.dead.Load) {
		t.Fatal("got no crash, want one during the refund of " + crashingOrder)
	}
	worker = s.start("mail")
	s.await(onlyVouchersLeft)
	r.RefundsAfterCrash = s.providers["refund"].PaymentCount(crashingOrder)

	// A deploy adds the vouchers' route.
	r.UnknownTypeKept = !slices.ContainsFunc(vouchers, func(id string) bool { return s.queue.ReceiveCount(id) == 0 })
	worker.stop()
	s.start("mail", "voucher")
	s.await(func() bool { return s.queue.Len() == 0 })

	for operation, orders := range s.ordered {
		r.Jobs += len(orders)
		r.Lost += s.undone(operation, 0)
		for _, id := range orders {
			r.DoubleEffects += max(s.providers[operation].PaymentCount(id)-1, 0)
		}
	}
	r.DeadLetters = len(s.queue.DeadLetters())
	return r
}

// send sends the jobs of the next n orders. All jobs of one order have the same key and body.
func (s *shopScenario) send(n int, operations ...string) (messageIDs []string) {
	for range n {
		for _, operation := range operations {
			id := fmt.Sprint("order-", len(s.ordered[operation])+1)
			s.ordered[operation] = append(s.ordered[operation], id)
			attributes := map[string]string{queue.DefaultOperationAttribute: operation, queue.DefaultKeyAttribute: id}
			m := memqueue.Message{Attributes: attributes, Body: fmt.Appendf(nil, `{"id":%q}`, id)}
			for range shopCopies {
				messageIDs = append(messageIDs, s.queue.Send(m)...)
			}
		}
	}
	return messageIDs
}

// undone counts an operation's jobs that have had no effect. It leaves out the first skip jobs.
func (s *shopScenario) undone(operation string, skip int) (n int) {
	for _, id := range s.ordered[operation][skip:] {
		if s.providers[operation].PaymentCount(id) == 0 {
			n++
		}
	}
	return n
}

// await reports whether done returns true within a minute.
func (*shopScenario) await(done func() bool) bool {
	for end := time.Now().Add(time.Minute); !done() && time.Now().Before(end); {
		time.Sleep(50 * time.Millisecond)
	}
	return done()
}

// start starts a worker with routes for refunds, the given types of mail, and invoices.
func (s *shopScenario) start(mailTypes ...string) *shopWorker {
	ctx, stop := context.WithCancel(s.t.Context())
	w := &shopWorker{shopScenario: s, stop: stop}
	cfg := consumer.Config{
		Source: crashableSource{s.queue.Source(), &w.dead},
		Store:  crashableStore{s.records, &w.dead},
		Logger: slog.New(slog.DiscardHandler),
		Routes: []consumer.Route{
			{Operation: "refund", Handler: consumer.Call(w.refund), Recovery: reconcile.Lookup(time.Second, w.lookup)},
		},
	}
	for _, name := range mailTypes {
		send := func(_ context.Context, key string, o shopOrder) (string, error) { return w.request(name, key, o) }
		cfg.Routes = append(cfg.Routes, consumer.Route{
			Operation: name, Handler: consumer.Call(send), Recovery: dedupe.SameKey(24 * time.Hour),
		})
	}
	cfg.Routes = append(cfg.Routes, consumer.Route{
		Operation: "invoice", Handler: consumer.Job(w.render), Recovery: dedupe.AtLeastOnce(), Workers: 2,
	})
	cfg.Dedupe.Lease = shopLease
	cfg.Dedupe.MaxClockSkew = 2 * time.Second
	cfg.Reconciler.LookupTimeout = time.Second
	s.workers.Go(func() {
		if err := consumer.Run(ctx, cfg); err != nil && !w.dead.Load() {
			s.t.Error(err)
		}
	})
	return w
}

// A shopWorker stands for a process. Once it is dead, it can change no record, queue or provider, as after SIGKILL.
type shopWorker struct {
	*shopScenario

	dead atomic.Bool
	stop context.CancelFunc
}

var (
	errWorkerDead = errors.New("the process is dead")
	errBankOutage = errors.New("the bank returns 503")
)

func (w *shopWorker) request(operation, key string, o shopOrder) (id string, _ error) {
	if w.dead.Load() {
		return "", errWorkerDead
	}
	return w.providers[operation].Pay(key, o.ID)
}

func (w *shopWorker) refund(_ context.Context, key string, o shopOrder) (string, error) {
	if w.bankDown.Load() {
		return "", dedupe.Unavailable(errBankOutage)
	}
	id, err := w.request("refund", key, o)
	if err == nil && o.ID == crashingOrder && w.providers["refund"].PaymentCount(o.ID) == 1 {
		w.dead.Store(true)
		w.stop()
		return "", errWorkerDead
	}
	return id, err
}

func (w *shopWorker) lookup(_ context.Context, q reconcile.Query) (id string, found bool, _ error) {
	if w.bankDown.Load() {
		return "", false, errBankOutage
	}
	return "found", w.providers["refund"].HasPaid(q.DownstreamKey), nil
}

// render writes an invoice. The name of the file acts as a key.
func (w *shopWorker) render(_ context.Context, o shopOrder) error {
	_, err := w.request("invoice", o.ID+".pdf", o)
	return err
}

// crashableStore drops a dead worker's writes.
type crashableStore struct {
	*memstore.Store

	dead *atomic.Bool
}

func (s crashableStore) CompareAndSwap(
	ctx context.Context, k store.Key, e store.Precondition, next store.Record,
) (store.Record, error) {
	if s.dead.Load() {
		return next, nil // Nothing is written. After an error, the engine would keep trying for a while.
	}
	return s.Store.CompareAndSwap(ctx, k, e, next)
}

// crashableSource leaves a dead worker's messages alone, so they return after the visibility timeout.
type crashableSource struct {
	queue.Source

	dead *atomic.Bool
}

func (s crashableSource) Settle(ctx context.Context, m *queue.Message, d queue.Settlement) (moved bool, err error) {
	if s.dead.Load() {
		return false, nil
	}
	d.Delay = min(d.Delay, 2*time.Second) // Each phase must end within a minute.
	return s.Source.Settle(ctx, m, d)
}

func (s crashableSource) Extend(ctx context.Context, m *queue.Message) error {
	if s.dead.Load() {
		return nil
	}
	return s.Source.Extend(ctx, m)
}

func (s crashableSource) Close(ctx context.Context) error {
	if s.dead.Load() {
		return nil
	}
	return s.Source.Close(ctx)
}
