package simulation_test

import (
	"flag"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

var mixes = flag.Uint64("mixes", defaultMixes, "how many mixes of troubled classes")

// Whatever is refused, the promises F1 to F6 of docs/guarantees.md hold. promises_test.go has a check for each.
func TestFlow(t *testing.T) {
	t.Parallel()
	for seed := range basetest.Seeds(t, *mixes) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			play(t, seed, newPlan(seed))
		})
	}
	for name, p := range pastFailures() {
		t.Run("past="+name, func(t *testing.T) {
			t.Parallel()
			play(t, 0, p)
		})
	}
}

func play(t *testing.T, seed uint64, p plan) {
	t.Helper()
	t.Logf("%+v", p)
	synctest.Test(t, func(t *testing.T) {
		m := newMix(t, seed, p)
		defer m.stopAll()
		for range m.processes {
			m.fleet = append(m.fleet, m.start())
		}
		<-time.After(rebalance)
		m.workWithoutTrouble()
		m.meetThrottledStore()
		m.meetBadMessages()
		m.sufferTroubles()
		m.checkF5LongRefusalsAreListed()
		m.checkF4WorkResumes()
		m.checkF2NothingIsSpent()
		if m.badInAll() == 0 {
			<-time.After(slack) // A class is healthy again once its last refused message is acked.
			m.workWithoutTrouble()
		}
	})
}

// workWithoutTrouble sends more than a healthy worker may hold. Each receive checks F6 meanwhile.
func (m *mix) workWithoutTrouble() {
	m.locked(func() { m.healthy = true })
	for i := range 4*m.workers + 40 {
		m.send(m.classes[i/groupSize%len(m.classes)], 1, 0)
	}
	m.checkF4AllIsPaid("without trouble", 0)
	m.locked(func() { m.healthy = false })
}

func (m *mix) meetThrottledStore() {
	if m.writeRate == 0 {
		return
	}
	const seconds = 30
	m.locked(func() { m.writes = &bucket{rate: float64(m.writeRate), most: float64(m.writeRate), at: time.Now()} })
	m.send(m.classes[0], seconds*m.writeRate/writesPerPayout, 0)
	m.checkF4AllIsPaid("on a throttled store", 2*seconds*time.Second)
	m.locked(func() { m.writes = nil })
}

// meetBadMessages sends the messages that are always refused. They stay for the rest of the mix.
func (m *mix) meetBadMessages() {
	for _, c := range m.classes {
		if c.badRun+c.halfBad > 0 {
			m.send(c, c.badRun, 100)
			m.send(c, c.halfBad, 50)
			m.send(c, 20, 0)
		}
	}
	m.checkF4AllIsPaid("behind messages that are always refused", 0)
}

// sufferTroubles gives each class its backlog and its trouble. Healthy work arrives now and then, between restarts.
func (m *mix) sufferTroubles() {
	for _, c := range m.classes {
		m.send(c, c.backlog, 0)
	}
	<-time.After(m.lead)
	m.locked(func() { m.troubled = true })
	end := time.Now().Add(m.lasts)
	for round := 0; time.Now().Before(end); round++ {
		if m.tenants {
			m.checkF1HealthyClassGetsItsShare(end)
		}
		<-time.After(min(m.lasts/5, time.Until(end)))
		if round < m.restarts {
			m.restart(m.IntN(m.processes))
		}
	}
	m.locked(func() { m.storeIsDown = m.storeDown > 0 })
	if !m.tenants || m.storeDown > 0 {
		m.send(m.classes[0], 5, 0) // So the workers meet the store's outage, even if they have nothing else to try.
	}
	<-time.After(m.storeDown)
}

// await reports whether done became true in time. It calls done under the mix's lock.
func (m *mix) await(end time.Time, done func() bool) (ok bool) {
	for {
		m.locked(func() { ok = done() })
		if ok || !time.Now().Before(end) {
			return ok
		}
		<-time.After(min(time.Second, time.Until(end)))
	}
}

// fatalf ends the mix, and says what each process holds.
func (m *mix) fatalf(format string, args ...any) {
	m.t.Helper()
	for i, p := range m.fleet {
		h := p.consumer.Health()
		m.t.Logf("process %d holds %d messages: %d run, and %d are parked", i, h.Held, h.Running, h.Parked)
	}
	m.locked(func() {
		for _, c := range m.classes {
			if c.unpaid > 0 {
				m.t.Logf("%s has %d unpaid payouts: %+v", c.name, c.unpaid, c.trouble)
			}
		}
	})
	m.t.Fatalf(format, args...)
}
