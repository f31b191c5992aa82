package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"time"

	"github.com/claimonce/claimonce/adapters/memory"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/queue"
	memstore "github.com/claimonce/claimonce/store/memory"
)

// These times are short, so that the demonstration ends soon. In production, keep the library's defaults.
const (
	lease      = 3 * time.Second
	skew       = 2 * time.Second
	outage     = 4 * time.Second
	actTimeout = time.Minute // for the jobs of one act
	checkEvery = 50 * time.Millisecond
)

const (
	ordersPerAct = 33
	vouchers     = 3
	copies       = 2          // of each message
	fatalOrder   = "order-80" // The worker dies during its refund.
)

// A world is everything that survives a crash. Only the goroutine of play uses it.
type world struct {
	books   *books
	records *memstore.Store
	queue   *memory.Queue
	jobs    []job // ordered so far

	story   io.Writer
	change  func(*consumer.Config)
	worker  *process // the latest
	running sync.WaitGroup
	fail    context.CancelCauseFunc
}

// play runs the four acts. change lets a test put a mistake into the worker.
func play(ctx context.Context, story io.Writer, change func(*consumer.Config)) (r report, _ error) {
	w := &world{
		books: &books{effects: map[job][]string{}}, records: memstore.New(),
		queue: memory.New(memory.Config{Visibility: lease}), story: story, change: change,
	}
	ctx, w.fail = context.WithCancelCause(ctx)
	defer w.running.Wait()
	defer w.fail(nil)

	w.start(ctx, firstVersion)
	early := w.playCalmDay(ctx)
	r.LateMails = w.playOutage(ctx)
	w.playCrash(ctx)
	r.UnknownTypeKept = w.playDeploy(ctx, early)

	r.Jobs = len(w.jobs)
	for _, j := range w.jobs {
		effects := len(w.books.keysOf(j))
		r.DoubleEffects += max(effects-1, 0)
		r.Lost += max(1-effects, 0)
	}
	return r, context.Cause(ctx)
}

// playCalmDay returns the ids of the messages that no worker knows yet.
func (w *world) playCalmDay(ctx context.Context) (early []string) {
	w.tell("Each order has a refund, a mail and an invoice, all with one key and body. Every message comes twice.")
	for i := range vouchers {
		early = append(early, w.send(job{"voucher", orderID(i)})...)
	}
	w.tell("A producer is deployed too early. It orders %d vouchers, a type that no route lists.", vouchers)
	w.sendOrders(0)
	w.awaitKnownJobs(ctx)
	return early
}

func (w *world) playOutage(ctx context.Context) (lateMails int) {
	w.books.bankIsDown.Store(true)
	jobs := w.sendOrders(1)
	w.tell("\nThe bank is down, and %d more orders arrive.", ordersPerAct)
	sleep(ctx, outage)
	lateMails = w.books.undone("mail", jobs)
	w.tell("After %v, %d refunds are waiting, and %d mails.", outage, w.books.undone("refund", jobs), lateMails)
	w.books.bankIsDown.Store(false)
	w.awaitKnownJobs(ctx)
	w.tell("The bank is back, and %d refunds are left.", w.books.undone("refund", jobs))
	return lateMails
}

func (w *world) playCrash(ctx context.Context) {
	w.sendOrders(2)
	if !await(ctx, w.worker.dead.Load) {
		w.fail(errors.New("the worker has not come to its crash"))
		return
	}
	w.tell("\nThe bank refunds %s, and the worker dies before it hears that.", fatalOrder)
	w.start(ctx, firstVersion)
	w.awaitKnownJobs(ctx)
	w.tell("A new worker has asked the bank, and has finished the other jobs. Refunds of %s: %d.",
		fatalOrder, len(w.books.keysOf(job{"refund", fatalOrder})))
}

// playDeploy reports whether the early messages had come to a worker, and were still in the queue.
func (w *world) playDeploy(ctx context.Context, early []string) (kept bool) {
	waiting := 0
	for _, id := range early {
		if w.queue.Receives(id) > 0 {
			waiting++
		}
	}
	w.tell("\n%d of the vouchers' %d messages are still in the queue. A deploy adds their route.", waiting, len(early))
	w.worker.stop()
	w.start(ctx, nextVersion)
	await(ctx, func() bool { return w.queue.Len() == 0 })
	w.tell("%d vouchers are sent, and there are %d dead letters.\n",
		vouchers-w.books.undone("voucher", w.jobs), len(w.queue.DeadLetters()))
	return waiting == len(early)
}

// A version says which routes a worker has.
type version int

const (
	firstVersion version = iota
	nextVersion
)

func (w *world) start(ctx context.Context, v version) {
	ctx, stop := context.WithCancel(ctx)
	p := &process{books: w.books, stop: stop}
	source := processSource{w.queue.Source(), &p.dead}
	records := processStore{w.records, &p.dead}
	cfg := config(source, records, Bank{p}, Mailer{p}, Printer{p})
	if v == nextVersion {
		cfg.Routes = append(cfg.Routes, voucherRoute(Mailer{p}))
	}
	cfg.Ledger.Lease = lease
	cfg.Ledger.SkewMargin = skew
	cfg.Reconciling.AskTimeout = time.Second
	cfg.Logger = slog.New(slog.DiscardHandler) // The acts tell the story.
	w.change(&cfg)
	w.worker = p
	w.running.Go(func() {
		if err := consumer.Run(ctx, cfg); err != nil && !p.dead.Load() {
			w.fail(err)
		}
	})
}

func orderID(i int) string { return fmt.Sprintf("order-%d", i+1) }

// sendOrders sends the jobs of one act, and returns them.
func (w *world) sendOrders(act int) []job {
	before := len(w.jobs)
	for i := range ordersPerAct {
		for _, kind := range []string{"refund", "mail", "invoice"} {
			w.send(job{kind, orderID(act*ordersPerAct + i)})
		}
	}
	return w.jobs[before:]
}

func (w *world) send(j job) (ids []string) {
	w.jobs = append(w.jobs, j)
	for range copies {
		ids = append(ids, w.queue.Send(memory.Message{
			Attributes: map[string]string{queue.DefaultOperationAttribute: j.kind, queue.DefaultKeyAttribute: j.order},
			Body:       fmt.Appendf(nil, `{"id":%q}`, j.order),
		})...)
	}
	return ids
}

// awaitKnownJobs waits until only the vouchers are left.
func (w *world) awaitKnownJobs(ctx context.Context) {
	await(ctx, func() bool { return w.queue.Len() <= vouchers*copies })
}

func (w *world) tell(format string, args ...any) { _, _ = fmt.Fprintf(w.story, format+"\n", args...) }

// await waits until done returns true. It reports false if that takes longer than an act may, or if ctx ends.
func await(ctx context.Context, done func() bool) bool {
	for end := time.Now().Add(actTimeout); !done(); {
		if time.Now().After(end) || !sleep(ctx, checkEvery) {
			return false
		}
	}
	return true
}

// sleep reports whether the time has passed before ctx ended.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}
