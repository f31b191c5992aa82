package worker

import (
	"slices"
	"time"

	"github.com/claimonce/claimonce/internal/retry"
)

func (p *provider) probeDue() bool { return p.err != nil && !time.Now().Before(p.nextProbe) }

// probeLocked picks the message that tests the provider, or nil. It prefers one that has not failed yet.
// It does not wait for the previous probe, which may hang.
func (w *Worker) probeLocked() (d *Delivery) {
	p, now := &w.provider, time.Now()
	p.probes++
	p.nextProbe = now.Add(retry.Doubled(time.Second, probeEvery, p.probes))
	w.checkAtLocked(p.nextProbe)
	i := slices.IndexFunc(p.parked, func(d *Delivery) bool { return d.failedAt == 0 })
	if i < 0 {
		i = slices.IndexFunc(p.parked, func(d *Delivery) bool { return !now.Before(d.notBefore) })
	}
	switch {
	case w.circuit.reasons&providerDown != 0 && !w.schedule.empty():
		d = w.schedule.pop()
		w.roomChanged()
	case i >= 0:
		d = p.parked[i]
		p.unpark(d)
	default:
		return nil
	}
	d.probing, w.movedAt = true, now
	return d
}

// withholdLocked keeps a message from running if only its tenant's calls fail, and reports whether it did.
// The worker goes on receiving, so that other tenants are not held up.
func (w *Worker) withholdLocked(d *Delivery) bool {
	p := &w.provider
	switch {
	case p.keys < openAfter || d.Tenant != p.tenant:
		return false
	case w.aside.full() && !d.aside:
		w.endLocked(d, settlement{Disposal: d.outageNack(0)})
	default:
		w.parkLocked(d)
	}
	return true
}

func (w *Worker) parkLocked(d *Delivery) {
	d.state = parked
	w.provider.parked = append(w.provider.parked, d)
	for _, inLane := range d.lane.deliveries() {
		w.setAsideLocked(inLane)
	}
}

// metOutage reports whether the delivery waits for the provider, or has found it unavailable before.
func (d *Delivery) metOutage() bool { return d.state == parked || d.failedAt != 0 }

func (p *provider) unpark(d *Delivery) {
	if d.state == parked {
		p.parked = slices.DeleteFunc(p.parked, func(other *Delivery) bool { return other == d })
	}
}
