package consumer

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/consumer/pathcheck"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/queue"
)

// A Process decides what happens to a message. Applications need neither Process nor [Job]:
// they are the extension point for packages observe and limit.
type Process func(*Job) queue.Disposal

// A KeyLimiter may delay messages before their keys are claimed.
type KeyLimiter interface {
	// Limit wraps the claim and the handler. [New] calls it once. The result is called concurrently.
	Limit(next Process) Process
}

// A Job is one delivery on its way through a consumer. Only one goroutine may use it at a time.
type Job struct {
	*queue.Delivery

	Ledger    *dedupe.Ledger
	Event     Event               // filled in along the way; its Key is set from the start
	Refusal   *deadletter.Refusal // why the message can never run, or nil
	PathCheck *pathcheck.Probe    // nil for an ordinary message
	OnClaimed func(dedupe.Record) // if set, called between a successful claim and the handler

	c           *Consumer
	request     dedupe.Request
	handler     dedupe.Handler
	history     deadletter.History
	afterGoexit func() queue.Disposal // finishes a run whose handler ended the goroutine
	hasValues   bool                  // Config.Start was called.
	decoding    bool                  // A panic now would be the decoder's.
	settled     atomic.Bool
}

func (c *Consumer) newJob(d *queue.Delivery) *Job {
	m := d.Message
	j := &Job{Delivery: d, Ledger: c.ledger, PathCheck: c.pathChecks.Match(m), c: c}
	j.Event = Event{MessageID: m.ID, Group: m.Group, PathCheck: j.PathCheck != nil}
	if j.Event.Key, j.Refusal = c.readKey(m); j.Refusal == nil {
		j.Event.TooOld, j.Refusal = c.checkAge(m)
	}
	if j.Refusal == nil && c.cfg.ObserveOnly == nil {
		d.Key = j.Event.Key.StoreID()
	}
	if j.Refusal == nil && c.cfg.Tenant.attribute != "" {
		d.Tenant = j.Event.Key.Tenant
	}
	if j.PathCheck != nil { // It is answered even if its attributes were stripped.
		j.Refusal = nil
	}
	return j
}

// KeyHash returns the hash that stands for the key in logs, or "" if the message has no key.
func (j *Job) KeyHash() string {
	if j.Event.Key.ID == "" {
		return ""
	}
	return j.Event.Key.Hash()
}

// Refuse dead-letters a message that can never run.
func (j *Job) Refuse(reason string, err error) queue.Disposal {
	j.Refusal = &deadletter.Refusal{Reason: reason, Err: err}
	j.Event.Err = j.Refusal
	return deadLetter(reason, err.Error())
}

// Decode calls the application's decoder and returns the handler for this message.
func (j *Job) Decode() (dedupe.Handler, error) {
	j.decoding = true
	handler, err := j.c.handler.decode(j.Message)
	j.decoding = false
	return handler, err
}

// RunHandler runs handler for op and records the outcome. For bestEffort, see [dedupe.RunOptions].
func (j *Job) RunHandler(op *dedupe.Operation, handler dedupe.Handler, bestEffort time.Duration) (r dedupe.Report) {
	call := func(ctx context.Context, op *dedupe.Operation) (res dedupe.Result, err error) {
		j.CallHandler(ctx, func() { res, err = handler(context.WithValue(ctx, messageKey{}, j.Message), op) })
		return res, err
	}
	j.Supervise(func(s queue.Signals) {
		opts := dedupe.RunOptions{
			Abandon: s.Abandon, OutcomeContext: s.Grace, OnStart: j.CancelOnLoss, Unwritten: j.noteUnwritten,
			Revoked: func() bool { return j.Lost() != nil }, Probe: j.Probing(), ProviderUp: j.ProviderUp(),
			BestEffort: bestEffort,
		}
		if bestEffort == 0 {
			opts.OnGoexit = func(r dedupe.Report) {
				j.afterGoexit = func() queue.Disposal {
					j.noteRun(r.HandlerErr)
					return j.conclude(op, &r)
				}
			}
		}
		r = op.Run(s.Context, call, opts)
		j.sendIfAbandoned(s, &r)
	})
	j.noteRun(r.HandlerErr)
	return r
}

func (j *Job) noteRun(err error) {
	j.Event.Ran, j.Event.Err = j.Event.Ran || j.Started(), err
	if p, ok := errors.AsType[*dedupe.PanicError](err); ok {
		j.Event.Panicked = true
		j.c.log.Error("handler panicked",
			"key_hash", j.KeyHash(), "panic", guard.Text(p.Value), "stack", string(p.Stack))
	}
}
