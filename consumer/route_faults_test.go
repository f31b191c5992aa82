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
	shopOrders    = 33 // orders in each of the three phases
	shopVouchers  = 3
	shopCopies    = 2          // copies sent of each message
	crashingOrder = "order-80" // The worker dies while refunding this order.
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

// A shopReport summarizes how the effects at the providers compare with the jobs that were sent.
type shopReport struct {
	Jobs, DoubleEffects, Lost, DeadLetters int

	LateRefunds, LateMails int  // jobs sent during the bank outage and still pending when it ended
	RefundsAfterCrash      int  // refunds paid for crashingOrder after the next worker caught up
	UnknownTypeKept        bool // whether the vouchers stayed queued after reaching a worker with no route for them
}

// A shopScenario holds everything that survives a crash.
type shopScenario struct {
	t         *testing.T
	queue     *memqueue.Queue
	records   *memstore.Store
	providers map[string]*fakebank.Provider // by operation
	ordered   map[string][]string           // order IDs by operation
	bankDown  atomic.Bool
	workers   sync.WaitGroup
}

type shopOrder struct{ ID string }

// runShopScenario processes refunds, emails and invoices from a single queue while injecting faults.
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

	// A producer is deployed too early and sends vouchers before the worker has a route for them.
	worker := s.start("mail")
	vouchers := s.send(shopVouchers, "voucher")
	s.send(shopOrders, "refund", "mail", "invoice")
	s.await(onlyVouchersLeft)

	// The bank has an outage.
	s.bankDown.Store(true)
	s.send(shopOrders, "refund", "mail", "invoice")
	time.Sleep(4 * time.Second)
	r.LateRefunds = s.pendingJobs("refund", shopOrders)
	r.LateMails = s.pendingJobs("mail", shopOrders)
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

	// A deploy adds the route for vouchers.
	r.UnknownTypeKept = !slices.ContainsFunc(vouchers, func(id string) bool { return s.queue.ReceiveCount(id) == 0 })
	worker.stop()
	s.start("mail", "voucher")
	s.await(func() bool { return s.queue.Len() == 0 })

	for operation, orders := range s.ordered {
		r.Jobs += len(orders)
		r.Lost += s.pendingJobs(operation, 0)
		for _, id := range orders {
			r.DoubleEffects += max(s.providers[operation].PaymentCount(id)-1, 0)
		}
	}
	r.DeadLetters = len(s.queue.DeadLetters())
	return r
}

// send queues the jobs for the next n orders. All jobs for an order have the same key and body.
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

// pendingJobs returns the number of jobs for operation that have not taken effect, ignoring the first skip jobs.
func (s *shopScenario) pendingJobs(operation string, skip int) (n int) {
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

// A shopWorker simulates a worker process. Once dead is set, it can no longer affect the store, the queue or any
// provider, as if it had received SIGKILL.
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

// render writes an invoice. The file name acts as an idempotency key.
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
		return next, nil // Report success without writing, because an error would make the engine retry.
	}
	return s.Store.CompareAndSwap(ctx, k, e, next)
}

// crashableSource stops settling and extending messages once its worker is dead, so they are redelivered after the
// visibility timeout.
type crashableSource struct {
	queue.Source

	dead *atomic.Bool
}

func (s crashableSource) Settle(
	ctx context.Context, m *queue.Message, settlement queue.Settlement,
) (moved bool, err error) {
	if s.dead.Load() {
		return false, nil
	}
	settlement.Delay = min(settlement.Delay, 2*time.Second) // Each phase must end within a minute.
	return s.Source.Settle(ctx, m, settlement)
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
