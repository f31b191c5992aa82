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
	"github.com/claimonce/claimonce/internal/stdext/backoff"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
)

var seeds = flag.Uint64("seeds", 6, "how many storms")

// The invariants hold for any order of goroutines. The bubble also fails the test if a goroutine is left.
func TestInvariantsHoldWhenEverythingFailsAtOnce(t *testing.T) {
	for seed := range basetest.Seeds(t, *seeds) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &chaosTest{t: t, seed: seed, throws: map[string]uint64{}}
				s.blow()
			})
		})
	}
}

// A chaosTest is a broker, a store and a provider that all fail at random.
type chaosTest struct {
	t    *testing.T
	seed uint64

	baseline, brokerDown, storeDown, providerDown atomic.Bool
	unsettled                                     atomic.Int64

	mu      sync.Mutex
	throws  map[string]uint64
	entries []*entry
	sent    int
}

// roll depends only on the seed and on earlier rolls about the same thing.
func (c *chaosTest) roll(about string, n int) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.throws[about]++
	return rand.New(rand.NewPCG(c.seed, uint64(crc32.ChecksumIEEE([]byte(about)))<<32|c.throws[about])).IntN(n)
}

func (c *chaosTest) chance(about string, percent int) bool {
	return !c.baseline.Load() && c.roll(about, 100) < percent
}

// linger takes one of a few durations, so that many things happen at the same moment.
func (c *chaosTest) linger(about string, most time.Duration) {
	if n := c.roll(about, 3); n > 0 { // In a bubble, timers that are due at once can crash the race detector.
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

func (c *chaosTest) blow() {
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
		c.linger("weather", 2*time.Minute)
		if h := p.Health(); h.Stalled != nil || h.Parked > h.InFlight || h.InFlight > 3*p.Config().Workers+10+2000 {
			c.t.Errorf("in the chaos test: %+v", h)
		}
		if p.Resume(); c.chance("restart", 10) {
			p.stop()
			p = c.start()
		}
	}
	c.baseline.Store(true)
	c.brokerDown.Store(false)
	c.storeDown.Store(false)
	c.providerDown.Store(false)
	c.wantRecovery(p)
	p.stop()
}

// wantRecovery checks that all work gets done, and that no slot or capacity was lost or gained.
func (c *chaosTest) wantRecovery(p *process) {
	c.send(1, "a", 0) // Only a message can prove that the store is back.
	<-time.After(time.Hour)
	c.mu.Lock()
	left := len(c.entries)
	c.mu.Unlock()
	if h := p.Health(); left+h.InFlight+h.Parked+h.LeakedHandlers != 0 || !h.Receiving ||
		errors.Join(h.ReceiveErr, h.StoreErr, h.Stalled, h.ProviderErr) != nil {
		c.t.Errorf("after the chaos test, %d messages are left: %+v", left, h)
	}
	if n := c.unsettled.Load(); n != 0 {
		c.t.Errorf("%d jobs have not heard of their end", n)
	}
	c.send(40, "slow", 0)
	<-time.After(time.Minute)
	h, n, spare := p.Health(), p.Config().Workers, 10
	if c.shared() {
		spare = 0
	}
	if h.Running != n || h.InFlight != n+spare {
		c.t.Errorf("got %d running and %d held, want %d and %d", h.Running, h.InFlight, n, n+spare)
	}
}

// A process is a worker and its processor.
type process struct {
	*worker.Worker

	s       *chaosTest
	stop    func()
	running sync.Map // the lanes in which a handler runs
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

func (*process) Check(context.Context) error { return nil }

func (*process) OnWorkerStart(context.Context) {}

func (p *process) PingStore(context.Context) error {
	if p.s.storeDown.Load() {
		return errChaos
	}
	return nil
}

func (p *process) NewJob(d *worker.Delivery) worker.Job {
	e, _ := d.Message.Receipt.(*entry)
	d.Key, d.Scope.Tenant = e.ID, e.tenant
	p.s.unsettled.Add(1)
	return &job{Delivery: d, s: p.s, p: p, e: e}
}

type job struct {
	*worker.Delivery

	s       *chaosTest
	p       *process
	e       *entry
	settled bool // It has no lock, so that the race detector sees calls that overlap.
}

func (j *job) KeyAttr() slog.Attr { return slog.String("key", j.Key) }

func (j *job) Recover(error) queue.Settlement { return j.backOff() }

func (*job) AnnotateSettlement(d queue.Settlement) queue.Settlement { return d }

func (j *job) OnSettled(context.Context, queue.Settlement, error) {
	j.wantUnsettled()
	j.settled = true
	j.s.unsettled.Add(-1)
	j.s.mayCrash(j.Key, true)
}

func (j *job) wantUnsettled() {
	if j.settled {
		j.s.t.Errorf("the job of %s is called after its end", j.Key)
	}
}

func (j *job) Run() (how queue.Settlement) {
	j.wantUnsettled()
	j.s.linger(j.Key, time.Second)
	if j.s.storeDown.Load() || j.s.chance(j.Key, 2) {
		how, _ = j.ReportStoreFailure(errChaos)
		return how
	}
	if j.ReportStoreSuccess(); j.s.chance(j.Key, 3) {
		return worker.Postpone(5 * time.Second)
	}
	func() {
		ctx, cancel := context.WithCancelCause(j.StartRun().Context)
		defer j.EndRun()
		defer cancel(nil)
		if ctx.Err() == nil {
			j.StartHandler(ctx, cancel)
			defer j.EndHandler()
			j.handle(ctx)
		}
	}()
	defer j.s.mayCrash(j.Key, true)
	return j.decide()
}

func (j *job) handle(ctx context.Context) {
	lane := cmp.Or(j.Message.Group, j.Key)
	if _, busy := j.p.running.LoadOrStore(lane, true); busy {
		j.s.t.Errorf("two handlers run in lane %s", lane)
	}
	defer j.p.running.Delete(lane)
	j.checkStart()
	j.s.mayCrash(j.Key, true)
	if j.s.chance(j.Key, 2) {
		<-time.After(2 * time.Minute) // It ignores its context.
	} else if j.Scope.Tenant == "slow" || j.s.chance(j.Key, 2) {
		backoff.Sleep(ctx, 90*time.Second)
	}
}

func (j *job) checkStart() {
	s := j.s
	if h := j.p.Health(); h.Running-h.LeakedHandlers > j.p.Config().Workers {
		s.t.Errorf("too many handlers run: %+v", h)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, hidden := entryOf(j.Message); !hidden {
		s.t.Errorf("%s starts although it is no longer hidden", j.Key)
	}
	first := slices.IndexFunc(s.entries, func(e *entry) bool { return e.Group == j.e.Group && !e.done })
	if j.e.Group != "" && !j.e.done && s.entries[first] != j.e {
		s.t.Errorf("%s overtakes %s", j.Key, s.entries[first].ID)
	}
}

func (j *job) backOff() queue.Settlement {
	return worker.Nack(backoff.ExponentialDelay(time.Second, 10*time.Minute, max(j.Message.ReceiveCount, 1)-1))
}

func (j *job) decide() queue.Settlement {
	s, end := j.s, queue.Acked
	switch {
	case !j.HandlerStarted() || s.chance(j.Key, 10):
		return j.backOff()
	case s.providerDown.Load() && s.chance(j.Key, 10):
		j.ReportUnknownOutcome()
		return j.backOff()
	case s.providerDown.Load() || s.chance(j.Key, 5) || j.Scope.Tenant == "bad" && !s.baseline.Load():
		delay := time.Duration(s.roll(j.Key, 10)/9) * 10 * time.Minute
		return j.ReportProviderUnavailable(errChaos, delay, s.chance(j.Key, 10))
	case s.chance(j.Key, 5):
		end = queue.DeadLettered
	default:
		j.ReportSuccess()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	j.e.done = true
	return queue.Settlement{Disposition: end}
}

const visibility = time.Minute

var errChaos = errors.New("broken by the chaos test")

// An entry is a message at the chaos test's broker.
type entry struct {
	queue.Message

	tenant     string
	visibleAt  time.Time
	revoked    chan struct{} // of the latest delivery
	done, gone bool          // A job has finished it; the broker has removed it.
}

func (c *chaosTest) shared() bool { return c.seed%2 == 1 }

func (c *chaosTest) Describe() queue.Capabilities {
	caps := queue.Capabilities{VisibilityTimeout: visibility, CompetingConsumers: c.shared()}
	if c.seed%4 == 1 { // Every other shared queue has a limit.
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
			c.linger("response", time.Second)
			return msgs, nil
		}
		backoff.Sleep(ctx, 10*time.Second)
	}
	return nil, ctx.Err()
}

// take delivers like a FIFO queue: a hidden message holds back the rest of its group.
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

func (c *chaosTest) Settle(_ context.Context, m *queue.Message, d queue.Settlement) (bool, error) {
	return false, c.call("settle", m, func(e *entry) {
		e.gone = d.Disposition == queue.Acked || d.Disposition == queue.DeadLettered
		if e.gone && !e.done {
			c.t.Errorf("%s is removed, but no job has finished it", m.ID)
		}
		if d.Disposition == queue.Nacked {
			e.visibleAt = time.Now().Add(min(d.Delay, 2*time.Minute)) // The cap keeps the test short.
		}
	})
}

func (c *chaosTest) call(name string, m *queue.Message, f func(*entry)) error {
	c.linger(name+m.ID, time.Second)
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

// entryOf also reports whether the broker still hides the message for this delivery.
func entryOf(m *queue.Message) (e *entry, hidden bool) {
	e, _ = m.Receipt.(*entry)
	return e, e.ReceiveCount == m.ReceiveCount && e.visibleAt.After(time.Now())
}
