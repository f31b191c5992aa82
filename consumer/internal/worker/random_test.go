package worker_test

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"hash/crc32"
	"log/slog"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/consumer/internal/worker"
	"github.com/claimonce/claimonce/internal/std/backoff"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
)

var seeds = flag.Uint64("seeds", 6, "number of random seeds to run the chaos test with")

// The invariants must hold however the goroutines are interleaved. synctest also fails the test if a goroutine leaks.
func TestInvariantsHoldWhenEverythingFailsAtOnce(t *testing.T) {
	for seed := range basetest.Seeds(t, *seeds) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &chaosTest{t: t, seed: seed, rolls: map[string]uint64{}}
				s.run()
			})
		})
	}
}

// A chaosTest simulates a broker, a store and a provider that all fail at random.
type chaosTest struct {
	t    *testing.T
	seed uint64

	noFaults, brokerDown, storeDown, providerDown atomic.Bool
	unsettled                                     atomic.Int64

	mu      sync.Mutex
	rolls   map[string]uint64
	entries []*entry
	sent    int
}

// roll returns a pseudorandom number in [0, n). The result depends only on the seed, on about, and on the number of
// earlier calls with the same value of about.
func (c *chaosTest) roll(about string, n int) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.rolls[about]++
	return rand.New(rand.NewPCG(c.seed, uint64(crc32.ChecksumIEEE([]byte(about)))<<32|c.rolls[about])).IntN(n)
}

func (c *chaosTest) chance(about string, percent int) bool {
	return !c.noFaults.Load() && c.roll(about, 100) < percent
}

// randomSleep sleeps for a random duration. It chooses from only three values so that many events coincide.
func (c *chaosTest) randomSleep(about string, most time.Duration) {
	if n := c.roll(about, 3); n > 0 { // Under synctest, zero-duration timers can crash the race detector.
		<-time.After(most / 2 * time.Duration(n))
	}
}

func (c *chaosTest) mayCrash(about string, mayExit bool) {
	if c.chance(about, 1) {
		panic(errChaos)
	}
	if mayExit && c.chance(about, 1) {
		runtime.Goexit()
	}
}

func (c *chaosTest) send(n int, tenant string, groups int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range n {
		c.sent++
		e := &entry{Message: queue.Message{ID: fmt.Sprint("m", c.sent)}, tenant: tenant}
		if groups > 0 {
			e.Group = fmt.Sprint("g", i%groups)
		}
		c.entries = append(c.entries, e)
	}
}

func (c *chaosTest) run() {
	p := c.start()
	for range 20 {
		size := []int{0, 0, 1, 1, 5, 15, 15, 150}[c.roll("size", 8)]
		c.send(size, []string{"a", "b", "bad"}[c.roll("tenant", 3)], c.roll("groups", 3)*6)
		c.brokerDown.Store(c.chance("broker", 10))
		c.storeDown.Store(c.chance("store", 15))
		c.providerDown.Store(c.providerDown.Load() != c.chance("provider", 25))
		if c.chance("pause", 10) {
			p.Pause()
		}
		c.randomSleep("weather", 2*time.Minute)
		if h := p.Health(); h.Stalled != nil || h.Parked > h.InFlight || h.InFlight > 3*p.Config().Workers+10+2000 {
			c.t.Errorf("the worker is stalled or has too many messages: %+v", h)
		}
		if p.Resume(); c.chance("restart", 10) {
			p.stop()
			p = c.start()
		}
	}
	c.noFaults.Store(true)
	c.brokerDown.Store(false)
	c.storeDown.Store(false)
	c.providerDown.Store(false)
	c.wantRecovery(p)
	p.stop()
}

// wantRecovery checks that all work gets done, and that no slot or capacity was lost or gained.
func (c *chaosTest) wantRecovery(p *process) {
	c.send(1, "a", 0) // The worker needs a message to confirm that the store has recovered.
	<-time.After(time.Hour)
	c.mu.Lock()
	left := len(c.entries)
	c.mu.Unlock()
	if h := p.Health(); left+h.InFlight+h.Parked+h.LeakedHandlers != 0 || !h.Receiving ||
		errors.Join(h.ReceiveErr, h.StoreErr, h.Stalled, h.ProviderErr) != nil {
		c.t.Errorf("after the chaos test, %d messages are left: %+v", left, h)
	}
	if n := c.unsettled.Load(); n != 0 {
		c.t.Errorf("OnSettled was never called for %d tasks", n)
	}
	c.send(40, "slow", 0)
	<-time.After(time.Minute)
	h, n, spare := p.Health(), p.Config().Workers, 10
	if c.shared() {
		spare = 0
	}
	if h.Running != n || h.InFlight != n+spare {
		c.t.Errorf("got %d running and %d in flight, want %d and %d", h.Running, h.InFlight, n, n+spare)
	}
}

// A process is a worker and its processor.
type process struct {
	*worker.Worker

	s       *chaosTest
	stop    func()
	running sync.Map // set of lanes that have a running handler
}

func (c *chaosTest) start() *process {
	p := &process{s: c}
	var err error
	p.Worker, err = worker.New(c, p, worker.Config{Workers: 1 << c.roll("workers", 5)})
	if err != nil {
		c.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(c.t.Context())
	done := make(chan error)
	go func() { done <- p.Run(ctx) }()
	p.stop = func() {
		asked := time.Now()
		cancel()
		if err := <-done; err != nil || time.Since(asked) > 35*time.Second {
			c.t.Errorf("Run returned %v after %v", err, time.Since(asked))
		}
	}
	return p
}

func (*process) Check(context.Context) worker.CheckResult { return worker.CheckResult{} }

func (*process) OnWorkerStart(context.Context) {}

func (p *process) PingStore(context.Context) error {
	if p.s.storeDown.Load() {
		return errChaos
	}
	return nil
}

func (p *process) NewTask(d *worker.Delivery) worker.Task {
	e, _ := d.Message.Receipt.(*entry)
	d.Key, d.Scope.Tenant = e.ID, e.tenant
	p.s.unsettled.Add(1)
	return &task{Delivery: d, s: p.s, p: p, e: e}
}

type task struct {
	*worker.Delivery

	s       *chaosTest
	p       *process
	e       *entry
	settled bool // deliberately unsynchronized, so that the race detector catches concurrent calls
}

func (tk *task) KeyAttr() slog.Attr { return slog.String("key", tk.Key) }

func (tk *task) Recover(error) queue.Settlement { return tk.backOff() }

func (*task) AnnotateSettlement(settlement queue.Settlement) queue.Settlement { return settlement }

func (tk *task) OnSettled(context.Context, queue.Settlement, error) {
	tk.wantUnsettled()
	tk.settled = true
	tk.s.unsettled.Add(-1)
	tk.s.mayCrash(tk.Key, true)
}

func (tk *task) wantUnsettled() {
	if tk.settled {
		tk.s.t.Errorf("the task for %s was called after it was settled", tk.Key)
	}
}

func (tk *task) Run() (settlement queue.Settlement) {
	tk.wantUnsettled()
	tk.s.randomSleep(tk.Key, time.Second)
	if tk.s.storeDown.Load() || tk.s.chance(tk.Key, 2) {
		settlement, _ = tk.ReportStoreFailure(errChaos)
		return settlement
	}
	if tk.ReportStoreSuccess(); tk.s.chance(tk.Key, 3) {
		return worker.Postpone(5 * time.Second)
	}
	func() {
		ctx, cancel := context.WithCancelCause(tk.StartRun().Context)
		defer tk.EndRun()
		defer cancel(nil)
		if ctx.Err() == nil {
			tk.StartHandler(ctx, cancel)
			defer tk.EndHandler()
			tk.handle(ctx)
		}
	}()
	defer tk.s.mayCrash(tk.Key, true)
	return tk.decide()
}

func (tk *task) handle(ctx context.Context) {
	lane := cmp.Or(tk.Message.Group, tk.Key)
	if _, busy := tk.p.running.LoadOrStore(lane, true); busy {
		tk.s.t.Errorf("two handlers are running in lane %s", lane)
	}
	defer tk.p.running.Delete(lane)
	tk.checkStart()
	tk.s.mayCrash(tk.Key, true)
	if tk.s.chance(tk.Key, 2) {
		<-time.After(2 * time.Minute) // Simulate a handler that ignores its context.
	} else if tk.Scope.Tenant == "slow" || tk.s.chance(tk.Key, 2) {
		backoff.Sleep(ctx, 90*time.Second)
	}
}

func (tk *task) checkStart() {
	s := tk.s
	if h := tk.p.Health(); h.Running-h.LeakedHandlers > tk.p.Config().Workers {
		s.t.Errorf("too many handlers are running: %+v", h)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, hidden := entryOf(tk.Message); !hidden {
		s.t.Errorf("%s started even though it is no longer hidden", tk.Key)
	}
	first := slices.IndexFunc(s.entries, func(e *entry) bool { return e.Group == tk.e.Group && !e.done })
	if tk.e.Group != "" && !tk.e.done && s.entries[first] != tk.e {
		s.t.Errorf("%s overtook %s", tk.Key, s.entries[first].ID)
	}
}

func (tk *task) backOff() queue.Settlement {
	return worker.Nack(backoff.ExponentialDelay(time.Second, 10*time.Minute, max(tk.Message.ReceiveCount, 1)-1))
}

func (tk *task) decide() queue.Settlement {
	s, end := tk.s, queue.Acked
	switch {
	case !tk.HandlerStarted() || s.chance(tk.Key, 10):
		return tk.backOff()
	case s.providerDown.Load() && s.chance(tk.Key, 10):
		tk.ReportUnknownOutcome()
		return tk.backOff()
	case s.providerDown.Load() || s.chance(tk.Key, 5) || tk.Scope.Tenant == "bad" && !s.noFaults.Load():
		delay := time.Duration(s.roll(tk.Key, 10)/9) * 10 * time.Minute
		return tk.ReportProviderUnavailable(errChaos, delay, s.chance(tk.Key, 10))
	case s.chance(tk.Key, 5):
		end = queue.DeadLettered
	default:
		tk.ReportSuccess()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	tk.e.done = true
	return queue.Settlement{Disposition: end}
}

const visibility = time.Minute

var errChaos = errors.New("broken by the chaos test")

// An entry is a message stored in the simulated broker.
type entry struct {
	queue.Message

	tenant     string
	visibleAt  time.Time
	revoked    chan struct{} // closed to revoke the latest delivery
	done, gone bool          // whether a task finished the message, and whether the broker deleted it
}

func (c *chaosTest) shared() bool { return c.seed%2 == 1 }

func (c *chaosTest) Describe() queue.Capabilities {
	caps := queue.Capabilities{VisibilityTimeout: visibility, CompetingConsumers: c.shared()}
	if c.seed%4 == 1 { // Half of the shared queues have a receive limit.
		caps.MaxReceives = 100
	}
	return caps
}

func (*chaosTest) Close(context.Context) error { return nil }

func (c *chaosTest) Receive(ctx context.Context, limit int) ([]*queue.Message, error) {
	for ctx.Err() == nil {
		if c.chance("receive", 5) {
			return nil, errChaos
		}
		if msgs := c.take(min(limit, 10)); len(msgs) > 0 {
			c.randomSleep("response", time.Second)
			return msgs, nil
		}
		backoff.Sleep(ctx, 10*time.Second)
	}
	return nil, ctx.Err()
}

// take delivers like a FIFO queue: a hidden message blocks the rest of its group.
func (c *chaosTest) take(limit int) (msgs []*queue.Message) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.entries = slices.DeleteFunc(c.entries, func(e *entry) bool { return e.gone })
	now, blocked := time.Now(), map[string]bool{}
	for _, e := range c.entries {
		if e.visibleAt.After(now) {
			blocked[e.Group] = e.Group != ""
		} else if !blocked[e.Group] && len(msgs) < limit {
			e.ReceiveCount++
			e.visibleAt, e.revoked = now.Add(visibility), make(chan struct{})
			e.Receipt, e.Revoked = e, e.revoked
			msgs = append(msgs, new(e.Message))
		}
	}
	return msgs
}

func (c *chaosTest) Extend(_ context.Context, m *queue.Message) error {
	return c.call("extend", m, func(e *entry) { e.visibleAt = time.Now().Add(visibility) })
}

func (c *chaosTest) Settle(_ context.Context, m *queue.Message, settlement queue.Settlement) (bool, error) {
	return false, c.call("settle", m, func(e *entry) {
		e.gone = settlement.Disposition == queue.Acked || settlement.Disposition == queue.DeadLettered
		if e.gone && !e.done {
			c.t.Errorf("%s was deleted before any task finished it", m.ID)
		}
		if settlement.Disposition == queue.Nacked {
			e.visibleAt = time.Now().Add(min(settlement.Delay, 2*time.Minute)) // The cap keeps the test short.
		}
	})
}

func (c *chaosTest) call(name string, m *queue.Message, f func(*entry)) error {
	c.randomSleep(name+m.ID, time.Second)
	c.mayCrash(name+m.ID, false)
	if c.brokerDown.Load() || c.chance(name+m.ID, 5) {
		return errChaos
	}
	revoke := c.chance(name+m.ID, 1)
	c.mu.Lock()
	defer c.mu.Unlock()
	e, hidden := entryOf(m)
	if !hidden {
		return queue.ErrNotHeld
	}
	if revoke && e.revoked != nil {
		close(e.revoked)
		e.revoked = nil
	}
	f(e)
	return nil
}

// entryOf returns the broker's entry for m and reports whether it is still hidden on behalf of this delivery.
func entryOf(m *queue.Message) (e *entry, hidden bool) {
	e, _ = m.Receipt.(*entry)
	return e, e.ReceiveCount == m.ReceiveCount && e.visibleAt.After(time.Now())
}
