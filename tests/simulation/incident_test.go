package simulation_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

// An incident is a failure that affects whole processes rather than a single scope. A run has either one incident or
// per-scope failures.
type incident string

const (
	// The first process has a workerFault.
	unhealthyWorker incident = "an unhealthy worker"
	// Under AtMostOnce, the transfers of some or all processes time out.
	unknownOutcomes incident = "unknown outcomes"
	// The bank is down, but only some of its errors are marked as unavailable.
	mixedErrors incident = "outages and other errors"
	// The bank is down, and no error is marked as unavailable: 60% are 503s, 20% resets and 20% timeouts.
	plainErrors incident = "503s, resets and timeouts"
)

const (
	slowWrite   = 500 * time.Millisecond
	bankTimeout = 30 * time.Second
)

// delay returns the latency that the fault adds to each bank call.
func (f workerFault) delay() time.Duration {
	return map[workerFault]time.Duration{noProvider: 5 * time.Second, slowCalls: 10 * time.Second}[f]
}

// withIncident returns a plan that has a random incident in place of p's per-scope failures. It keeps the broker and
// the backlogs.
func (p plan) withIncident(c chances) plan {
	p.incident = pick(c,
		unhealthyWorker, unhealthyWorker, unhealthyWorker, unknownOutcomes, mixedErrors, plainErrors, plainErrors)
	p.writeRate, p.storeDown, p.restarts = 0, 0, 0
	p.lasts = min(p.lasts, 20*time.Minute)
	p.steady = c.one(3)
	for i, t := range p.troubles {
		p.troubles[i] = trouble{kind: down, backlog: t.backlog}
	}
	switch p.incident {
	case unhealthyWorker:
		p.fault = pickFault(c)
		p.processes = pick(c, 2, 3)
		p.receives = pick(c, p.receives, 100, 100)
		p.outageFirst = c.one(4)
		p.restarts = c.IntN(2)
	case unknownOutcomes:
		p.timingOut = 1 + c.IntN(p.processes)
	case mixedErrors, plainErrors:
		p.lasts = pick(c, 40*time.Second, p.lasts, 30*time.Minute)
		p.restarts = c.IntN(3)
	}
	return p
}

// sendBacklogs sends each scope's backlog in one burst or, if m.steady is set, half of it at one payout per second.
func (m *mix) sendBacklogs() {
	for _, c := range m.scopes {
		if !m.steady {
			m.send(c, c.backlog, 0)
			continue
		}
		for range c.backlog / 2 {
			m.send(c, 1, 0)
			<-time.After(time.Second)
		}
	}
}

// runUnhealthyWorker injects a fault into the first process and checks that the others take over. Afterward, either
// the process is replaced or the fault clears.
func (m *mix) runUnhealthyWorker() {
	p := m.fleet[0]
	if m.lead > 0 { // Make the fault strike while handlers are running.
		m.send(m.scopes[0], 3*groupSize, 0)
		<-time.After(m.lead)
	}
	m.breakProcess(p)
	m.locked(func() { m.troubled = m.outageFirst })
	m.sendBacklogs()
	if m.outageFirst {
		<-time.After(min(m.lasts, 2*time.Minute))
		m.locked(func() { m.troubled = false })
	}
	m.checkF7HealthyWorkersTakeOver()
	if m.restarts > 0 {
		m.restart(0)
	}
	m.locked(func() { p.fault = "" })
}

func (m *mix) breakProcess(p *member) {
	var held []*mixPayout
	m.locked(func() {
		p.fault = m.fault
		held = slices.Collect(maps.Values(p.held))
	})
	if m.fault.hitsStore() {
		<-time.After(writeTakes / 2) // Let any write that the store has just accepted finish first.
		for _, o := range held {
			m.noteIfCutOff(o)
		}
	}
}

func (m *mix) runUnknownOutcomes() {
	setTimeouts := func(on bool) {
		m.locked(func() {
			for _, p := range m.fleet[:m.timingOut] {
				p.timesOut = on
			}
		})
	}
	setTimeouts(true)
	defer setTimeouts(false)
	m.sendBacklogs()
	m.checkF7HealthyWorkersTakeOver()
}

func (m *mix) runMixedErrors() {
	m.locked(func() { m.troubled = true })
	m.sendBacklogs()
	part := m.lasts / time.Duration(m.restarts+1)
	for range m.restarts {
		<-time.After(part)
		m.restart(m.IntN(m.processes))
	}
	<-time.After(part)
}

func (p plan) hasFailingBank() bool { return p.incident == mixedErrors || p.incident == plainErrors }

// bankFails reports whether a transfer ends with an error other than "unavailable", and how long that takes.
func (m *mix) bankFails(p *member, o *mixPayout, attempt int, key string) (takes time.Duration, fails bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	o.calls++
	m.checkF2AttemptsAreCountedLocked(o, attempt)
	if o.unknown {
		m.complainLocked("%s was sent to the bank again although its outcome is unknown", o.Key)
	}
	if o.paidUnder != "" && o.paidUnder != key {
		m.complainLocked("%s was paid twice because its key changed from %s to %s", o.Key, o.paidUnder, key)
	}
	if p.timesOut {
		o.unknown = true
		o.scope.unpaid--
		m.checkF9UnknownOutcomesAreFewLocked(p)
		return 0, true
	}
	if !m.hasFailingBank() || !m.troubled || m.incident == mixedErrors && !o.scope.rng.one(3) {
		return 0, false
	}
	o.failures++
	o.failedAt = time.Now()
	percentile := o.scope.rng.IntN(100)
	if percentile >= 60 && o.scope.rng.one(5) { // A reset or a timeout can hide a payment.
		o.paidUnder = key
	}
	if percentile >= 80 {
		return bankTimeout, true
	}
	return 0, true
}

// awaitFailure simulates a bank call that fails after the given delay. If a shutdown interrupts the call, the attempt
// does not count.
func (m *mix) awaitFailure(ctx context.Context, o *mixPayout, takes time.Duration) error {
	select {
	case <-time.After(takes):
	case <-ctx.Done():
	}
	if ctx.Err() != nil {
		m.locked(func() { o.interrupted++ })
		return ctx.Err()
	}
	return errPlain
}

func (m *mix) faultOf(p *member) (f workerFault) {
	m.locked(func() { f = p.fault })
	return f
}

// memberStore is one process's view of the shared store, with that process's faults applied.
type memberStore struct {
	*mix

	p *member
}

func (s memberStore) reach() error {
	fault := s.faultOf(s.p)
	if fault == slowCalls {
		<-time.After(slowWrite)
	}
	if fault == wrongCredentials {
		return fmt.Errorf("%w: the credentials were rejected", dedupe.ErrMisconfigured)
	}
	if fault == noStore {
		return errReset
	}
	return nil
}

// CompareAndSwap implements [store.Store].
func (s memberStore) CompareAndSwap(
	ctx context.Context, key dedupe.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	<-time.After(writeTakes)
	if err := s.reach(); err != nil {
		return store.Record{}, err
	}
	return s.mix.CompareAndSwap(ctx, key, expect, next)
}

// Load implements [store.Store].
func (s memberStore) Load(ctx context.Context, key dedupe.Key) (store.Record, error) {
	if err := s.reach(); err != nil {
		return store.Record{}, err
	}
	return s.mix.Load(ctx, key)
}
