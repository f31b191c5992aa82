package worker

import (
	"log/slog"
	"time"

	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/queue"
)

// provider is the circuit breaker for the service that handlers call. docs/adr/0025-provider-outages.md says why.
//
// A message that finds the provider unavailable is parked: it stays hidden, so it uses up no deliveries.
// Probes find out when the provider is back. Any success ends the outage and lets all parked messages run again.
type provider struct {
	parked   []*Delivery // the least recently tried first
	failures uint64      // since the start; it orders failures and the starts of jobs
	outage
}

// An outage is everything that has happened since the last success.
type outage struct {
	since     time.Time
	err       error
	keys      int    // failed messages that had not failed before
	tenant    string // whose messages they all are; empty if there are several tenants, or none
	probes    int
	nextProbe time.Time
	announced bool
}

const (
	// openAfter is how many keys must fail without a success in between. A flaky provider rarely gets that far.
	openAfter = 10
	// probeEvery is the longest pause between probes. The first pauses are 1, 2, 4 and 8 seconds.
	probeEvery = 15 * time.Second
)

// Probing reports whether the job runs only to see if the provider is back. A failure then is not the message's fault.
func (d *Delivery) Probing() bool { return d.probing }

// ProviderUp reports whether another message has succeeded since this one found the provider unavailable.
// A second failure then is the message's fault.
func (d *Delivery) ProviderUp() bool { return d.providerUp && !d.probing }

// ProviderAnswered tells the circuit breaker that the handler has succeeded.
func (d *Delivery) ProviderAnswered() { d.succeeded = true }

// ProviderFailed tells the circuit breaker that the provider is unavailable. The job should return the result.
// The message does not run again before delay. A message that has failed before for its own reasons (failedBefore) does
// not open the breaker.
func (d *Delivery) ProviderFailed(err error, delay time.Duration, failedBefore bool) queue.Disposal {
	if d.w.finite || d.ProviderUp() || delay > time.Hour {
		return d.outageNack(delay)
	}
	d.providerErr, d.failedBefore = err, failedBefore || d.failedAt != 0 && d.probing
	return Postpone(max(delay, time.Second))
}

// outageNack waits 15 s, 2 min, 16 min and then an hour, so that five deliveries outlast an outage of an hour.
func (d *Delivery) outageNack(least time.Duration) queue.Disposal {
	return Nack(max(least, retry.Spread(retry.Doubled(probeEvery, time.Hour, 3*(d.Message.Receives-1)))))
}

// judgeProviderLocked learns from a job that has just run.
func (w *Worker) judgeProviderLocked(d *Delivery) {
	if d.Message.Receives > 1 && d.Started() {
		w.schedule.retriesFail = d.end.Disposition != queue.Acked && d.providerErr == nil
	}
	switch p := &w.provider; {
	case d.providerErr != nil && d.end.Disposition == postponed: // The job may have panicked after its report.
		w.providerFailedLocked(d)
	case p.err == nil:
	case d.succeeded:
		w.endOutageLocked(d.failuresBefore)
	case d.probing && (!d.Started() || d.end.Disposition == queue.DeadLettered):
		// A duplicate or an invalid request tells nothing about the provider.
		p.nextProbe = time.Now()
	}
	d.probing, d.providerErr = false, nil
}

func (w *Worker) providerFailedLocked(d *Delivery) {
	p := &w.provider
	if p.err == nil {
		p.outage = outage{since: time.Now(), tenant: d.Tenant, nextProbe: time.Now().Add(time.Second)}
		w.checkAtLocked(p.nextProbe)
	}
	p.failures++
	p.err, d.failedAt, d.providerUp = d.providerErr, p.failures, false
	if !d.failedBefore {
		p.keys++
	}
	if d.Tenant != p.tenant {
		p.tenant = ""
	}
	if w.aside.full() && len(p.parked) >= openAfter {
		p.keys = max(p.keys, openAfter)
	}
	if d.probing && w.aside.full() { // Make room for a new message, in case the parked ones are all poisoned.
		d.end.Disposal = d.outageNack(d.end.Delay)
	} else {
		w.parkLocked(d)
	}
	if !p.announced && (d.probing || p.keys >= openAfter) {
		p.announced = true // The handler's error may quote the payload, so the log only points to the record.
		w.logLater(slog.LevelError, "the provider is unavailable: messages wait until a probe succeeds",
			"key_hash", d.job.KeyHash())
	}
	w.blockLocked(providerDown, p.keys >= openAfter && p.tenant == "")
}

// endOutageLocked lets the parked messages run. The provider is known to have worked after the failures up to proved.
func (w *Worker) endOutageLocked(proved uint64) {
	p := &w.provider
	if p.announced {
		w.logLater(slog.LevelInfo, "no longer waiting for the provider",
			"after", time.Since(p.since).Round(time.Second))
	}
	for _, d := range p.parked {
		d.state, d.providerUp = delayed, d.failedAt != 0 && d.failedAt <= proved
		d.lane.since = time.Now()
		w.checkAtLocked(d.notBefore)
	}
	p.parked, p.outage = nil, outage{}
	w.blockLocked(providerDown, false)
}
