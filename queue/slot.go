package queue

import (
	"context"
	"time"

	"github.com/claimonce/claimonce/internal/guard"
)

// runJob stores the job's decision in s, even if the job panics or ends the goroutine.
func (d *Delivery) runJob(s *settlement) {
	fault := guard.ErrEnded
	defer func() {
		if v := recover(); v != nil {
			fault = guard.Panicked(v)
		}
		if fault != nil {
			s.Disposal = d.job.Recover(fault)
		}
	}()
	s.Disposal, s.err = d.decide()
	fault = nil
}

// decide runs the job until it no longer postpones itself.
func (d *Delivery) decide() (how Disposal, lost error) {
	for d.takeSlot() {
		if how = d.runInSlot(); how.Disposition != postponed {
			return how, nil
		}
		d.wait(d.w.activity.context(), nil, nil, time.After(how.Delay))
	}
	if lost = d.Lost(); lost != nil {
		return Disposal{Disposition: Abandoned}, lost
	}
	return Nack(0), nil // This worker pauses or stops, so another may have the message at once.
}

func (d *Delivery) runInSlot() Disposal {
	defer func() { <-d.w.slots }()
	return d.job.Run()
}

// takeSlot waits until the store is up and a slot is free. It returns false if the job must not start any more.
func (d *Delivery) takeSlot() bool {
	active := d.w.activity.context()
	if !d.wait(active, d.w.circuit.whenUp(), nil, nil) || !d.wait(active, nil, d.w.slots, nil) {
		return false
	}
	// Look again, because select picks any of the cases that are ready.
	if active.Err() != nil || d.Lost() != nil {
		<-d.w.slots
		return false
	}
	return true
}

// wait blocks on the one channel that is not nil. It returns false if ctx ends or the delivery is lost first.
func (d *Delivery) wait(ctx context.Context, event <-chan struct{}, slots chan<- struct{}, t <-chan time.Time) bool {
	select {
	case <-event:
	case slots <- struct{}{}:
	case <-t:
	case <-ctx.Done():
		return false
	case <-d.lost:
		return false
	case <-d.Message.HandedOver:
		return false
	}
	return true
}
