package simulation_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

const (
	writesPerPayout = 4 // the claim, two steps and the completion
	writeTakes      = 2 * time.Millisecond
	groupSize       = 3
)

// A mix is the fixture for one run of a plan. It consists of workers, their broker, and a store and a bank that are
// unavailable for some payouts. It observes the workers only through their calls to the source, the store and the bank.
type mix struct {
	plan
	chances // random source for use by the test goroutine only

	t       *testing.T
	s       *simulation
	records store.Store
	broker  mixBroker
	fleet   []*member

	mu                             sync.Mutex
	scopes                         []*scope
	fine                           *scope // the scope that is always healthy; unused if there are no tenants
	payouts                        map[string]*mixPayout
	groups                         map[string][]*mixPayout // each group's unpaid payouts, in order
	healthy, troubled, storeIsDown bool
	writes                         *bucket // nil if the store is not throttled
	canceledReceives               int     // receives canceled by a shutdown or because the store was down
	complained                     map[string]bool
}

// A scope holds one tenant's planned failures and tracks its progress.
type scope struct {
	trouble

	name        string
	rng         chances
	limit       bucket
	sent        int
	unpaid, bad int // payout counts; unpaid excludes the bad payouts, which can never succeed

	unavailable, passed bool // passed is set when a payout succeeds after the first unavailable error.
	requeued            bool // A worker has requeued one of the scope's messages.
	// inQueue is true if, at some point between the end of the outage and resumedAt, no worker held any of the scope's
	// good payouts.
	inQueue   bool
	resumedAt time.Time // when the bank first accepted a transfer after the outage

	leases []store.Lease // leases left behind by interrupted attempts
}

// A ticket is the body of a message.
type ticket struct{ Key, Group, Tenant string }

// A mixPayout tracks the history of one payout message.
type mixPayout struct {
	ticket

	scope     *scope
	bad, paid bool // A bad payout always fails as unavailable.
	cutOff    int  // attempts interrupted by a shutdown or a fault before their outcome was stored
	holders   int  // deliveries that no worker has settled yet
	offloaded int  // deliveries that a busy worker may have offloaded
	isolated  bool // nacked for a whole lease while the store failed only some of its scope's writes

	unknown     bool   // The outcome is unknown, and only an operator can resolve it.
	calls       int    // number of bank calls
	failures    int    // number of errors other than "unavailable"
	interrupted int    // number of failures during which the context was canceled
	paidUnder   string // the key of a payment whose response was an error

	receives   int
	deadLetter bool

	sentAt, receivedAt time.Time
	failedAt           time.Time // when the most recent failing call began
	excusedAt          time.Time // when an exception to F7 last allowed a worker to keep the message

	firstUnavailable, lastUnavailable time.Time // when the bank first and last returned "unavailable"
	notBefore                         time.Time // the earliest retry that Retry-After allows
}

// A member is one worker process, from startup to shutdown. Its maps are guarded by mix.mu.
type member struct {
	consumer *consumer.Consumer
	stop     func()

	held    map[*queue.Message]*mixPayout
	partial map[*mixPayout]bool // the held payouts for which the bank was unavailable to this process
	budgets map[*scope]*budget

	stopping     bool
	fault        workerFault
	timesOut     bool // Every transfer by this process times out with an unknown outcome.
	unknown      int
	firstUnknown time.Time
}

func newMix(t *testing.T, seed uint64, p plan) *mix {
	t.Helper()
	dice := newDice(seed)
	m := &mix{
		plan: p, chances: dice.about("the mix"), t: t, records: memstore.New(),
		s:       &simulation{history: &history{}, t: t, dice: dice, server: awstest.New()},
		fine:    &scope{name: "healthy", trouble: trouble{kind: untroubled}},
		payouts: map[string]*mixPayout{}, groups: map[string][]*mixPayout{}, complained: map[string]bool{},
	}
	for i, its := range p.troubles {
		name := fmt.Sprint("tenant", i)
		m.scopes = append(m.scopes, &scope{
			trouble: its, name: name, rng: dice.about(name), limit: bucket{rate: 1, burst: 1, at: time.Now()},
		})
	}
	if m.over == overKafka {
		m.broker = m.openTopic()
	} else {
		m.broker = m.openQueue()
	}
	return m
}

func (m *mix) locked(f func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f()
}

func (m *mix) must(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

// complainLocked reports each kind of violation only once, since it tends to repeat with every message.
func (m *mix) complainLocked(format string, args ...any) {
	m.t.Helper()
	if !m.complained[format] {
		m.complained[format] = true
		m.t.Errorf(format, args...)
	}
}

func (m *mix) start() *member {
	p := &member{
		held: map[*queue.Message]*mixPayout{}, partial: map[*mixPayout]bool{}, budgets: map[*scope]*budget{},
	}
	cfg := consumer.Config{
		Operation: operationName, Source: spySource{m.broker.source(), m, p}, Store: memberStore{m, p},
		Workers: m.workers, Recovery: dedupe.SameKey(24 * time.Hour),
		MaxPartial: m.maxPartial,
		Handler: consumer.JSON(func(ctx context.Context, op *dedupe.Operation, t ticket) (string, error) {
			return m.payOut(ctx, op, p, m.payout(t.Key))
		}),
	}
	if m.tenants {
		cfg.Tenant = consumer.TenantAttribute(queue.DefaultTenantAttribute)
	}
	if m.incident == unknownOutcomes {
		cfg.Recovery = dedupe.AtMostOnce()
	}
	var err error
	p.consumer, err = consumer.New(cfg)
	m.must(err)
	ctx, cancel := context.WithCancel(m.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := p.consumer.Run(ctx); err != nil {
			m.t.Error(err)
		}
	})
	p.stop = func() {
		m.locked(func() {
			p.stopping = true
			m.canceledReceives++ // A poll may be in flight even if no Receive call is.
		})
		cancel()
		running.Wait()
	}
	return p
}

func (m *mix) restart(i int) {
	m.fleet[i].stop()
	for _, o := range m.payouts { // Only this goroutine adds to the map.
		if o.scope.byStore {
			m.noteIfCutOff(o)
		}
	}
	m.fleet[i] = m.start()
	<-time.After(rebalance)
}

// noteIfCutOff records an interrupted attempt if o is still in progress. Call it when the payout's process can no
// longer write to the store.
func (m *mix) noteIfCutOff(o *mixPayout) {
	record := m.record(o)
	if record.State != store.StateInProgress {
		return
	}
	m.locked(func() {
		o.cutOff++
		o.scope.requeued = true // Closing a source requeues its unsettled messages.
		o.scope.leases = append(o.scope.leases, record.Lease)
	})
}

func (m *mix) stopAll() {
	for _, p := range m.fleet {
		p.stop()
	}
	<-time.After(time.Minute) // Let the remaining timers fire.
}

// send sends n payouts for scope c, of which roughly the given percentage are bad (always unavailable). Good and bad
// payouts never share a group.
func (m *mix) send(c *scope, n, percent int) {
	var tickets []ticket
	m.locked(func() {
		for range n {
			o := &mixPayout{scope: c, bad: m.IntN(100) < percent, sentAt: time.Now()}
			prefix := c.name + "-good"
			if o.bad {
				prefix = c.name + "-bad"
				c.bad++
			} else {
				c.unpaid++
			}
			o.ticket = ticket{fmt.Sprint(prefix, c.sent), fmt.Sprint(prefix, c.sent/groupSize), c.name}
			if m.incident == unknownOutcomes { // An unknown outcome would block the rest of its group.
				o.Group = o.Key
			}
			c.sent++
			m.payouts[o.Key] = o
			m.groups[o.Group] = append(m.groups[o.Group], o)
			tickets = append(tickets, o.ticket)
		}
	})
	m.must(m.broker.send(tickets))
}

func (m *mix) payout(key string) (o *mixPayout) {
	m.locked(func() { o = m.payouts[key] })
	return o
}

func (m *mix) record(o *mixPayout) store.Record {
	key := dedupe.Key{Operation: operationName, ID: o.Key}
	if m.tenants {
		key.Tenant = o.Tenant
	}
	record, err := m.records.Load(m.t.Context(), key)
	m.must(err)
	return record
}

func (m *mix) unpaidLocked() int {
	n := m.fine.unpaid
	for _, c := range m.scopes {
		n += c.unpaid
	}
	return n
}

func (m *mix) totalBad() (n int) {
	for _, c := range m.scopes {
		n += c.bad
	}
	return n
}

// payOut is the workers' handler. Unless oneStep is set, it has two steps, so that a bank outage leaves the payout
// partially completed.
func (m *mix) payOut(ctx context.Context, op *dedupe.Operation, p *member, o *mixPayout) (string, error) {
	if !m.oneStep {
		_, err := dedupe.Step(ctx, op, "reserve", func(context.Context, string) (string, error) {
			m.locked(func() { m.checkMaxPartialLocked(p) })
			return "hold", nil
		})
		if err != nil {
			return "", err
		}
	}
	return dedupe.Step(ctx, op, "transfer", func(ctx context.Context, key string) (string, error) {
		if takes, fails := m.bankFails(p, o, op.Attempt(), key); fails {
			return "", m.awaitFailure(ctx, o, takes)
		}
		if err := m.transfer(p, o); err != nil {
			return "", err
		}
		return "transfer", nil
	})
}

func (m *mix) transfer(p *member, o *mixPayout) error {
	fault := m.faultOf(p)
	if m.bankUnavailable(p, o) {
		<-time.After(o.scope.takes + fault.delay())
		if o.scope.retryAfter > 0 {
			return dedupe.RetryAfter(dedupe.Unavailable(errPlain), o.scope.retryAfter)
		}
		return dedupe.Unavailable(errPlain)
	}
	<-time.After(m.work + fault.delay())
	m.pay(p, o)
	return nil
}

func (m *mix) bankUnavailable(p *member, o *mixPayout) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	c, now := o.scope, time.Now()
	isUnavailable := p.fault.hitsProvider() || !c.byStore && m.isUnavailableLocked(o)
	m.checkF3CallsAreFewLocked(p, o, isUnavailable)
	if !isUnavailable {
		if !m.troubled && c.resumedAt.IsZero() {
			c.resumedAt = now
		}
		return false
	}
	if o.firstUnavailable.IsZero() {
		o.firstUnavailable = now
	}
	c.unavailable = true
	o.lastUnavailable = now
	o.notBefore = now.Add(c.takes + c.retryAfter)
	if !m.oneStep {
		p.partial[o] = true
	}
	return true
}

// isUnavailableLocked decides whether one call for o fails as unavailable, based on its scope's planned failures.
func (m *mix) isUnavailableLocked(o *mixPayout) bool {
	c := o.scope
	isUnavailable := o.bad
	if m.troubled && !isUnavailable {
		isUnavailable = c.kind == down || c.kind == flaky && c.rng.one(3) || c.kind == limited && !c.limit.take()
	}
	if isUnavailable {
		o.scope.unavailable = true
	}
	return isUnavailable
}

func (m *mix) pay(p *member, o *mixPayout) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if o.paid { // The bank honors the key, and SameKey may repeat an attempt that was cut off.
		if o.cutOff == 0 {
			m.complainLocked("%s was sent to the bank again after it was paid", o.Key)
		}
		return
	}
	m.noteDeadLettersOfLastPollsLocked() // Dead-lettered messages no longer block their groups.
	// A handler may still be running after a shutdown has dead-lettered its message.
	if !o.deadLetter {
		m.checkOrderLocked(o)
		m.stopWaitingForLocked(o)
	}
	o.paid = true
	o.scope.passed = o.scope.unavailable
	m.budgetLocked(p, o.scope).earn(m.workers)
	delete(p.partial, o)
}

// stopWaitingForLocked removes a paid or dead-lettered payout from the pending ones, so that its group can proceed.
func (m *mix) stopWaitingForLocked(o *mixPayout) {
	if !o.bad {
		o.scope.unpaid--
	}
	m.groups[o.Group] = slices.DeleteFunc(m.groups[o.Group], func(other *mixPayout) bool { return other == o })
}

func (*mix) Describe() store.Capabilities { return store.Capabilities{} }

// CompareAndSwap implements [store.Store].
func (m *mix) CompareAndSwap(
	ctx context.Context, key dedupe.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	if m.storeUnavailable(key.ID) {
		return store.Record{}, errReset
	}
	return m.records.CompareAndSwap(ctx, key, expect, next)
}

func (m *mix) storeUnavailable(key string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	o := m.payouts[key]
	if m.storeIsDown || m.writes != nil && !m.writes.take() {
		if o != nil {
			o.scope.unavailable = true
		}
		return true
	}
	return o != nil && o.scope.byStore && m.isUnavailableLocked(o)
}

// Load implements [store.Store].
func (m *mix) Load(ctx context.Context, key dedupe.Key) (store.Record, error) {
	var unreadable bool
	m.locked(func() { unreadable = m.storeIsDown && !m.readable })
	if unreadable {
		return store.Record{}, errReset
	}
	return m.records.Load(ctx, key)
}

// A bucket is a token bucket that allows rate calls per second and accumulates up to burst tokens.
type bucket struct {
	rate, burst, tokens float64
	at                  time.Time
}

func (b *bucket) take() bool {
	b.add(b.rate * time.Since(b.at).Seconds())
	b.at = time.Now()
	if b.tokens < 1 {
		return false
	}
	b.tokens--
	return true
}

// add adds tokens, up to the burst limit. A bucket that is already above the limit is left unchanged.
func (b *bucket) add(tokens float64) { b.tokens = max(b.tokens, min(b.tokens+tokens, b.burst)) }
