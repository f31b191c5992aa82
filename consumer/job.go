package consumer

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/consumer/pathcheck"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/queue"
)

// A Process decides what happens to a message. Applications need neither Process nor [Job]:
// they are the extension point for package limit.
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
	OnClaimed func(dedupe.Record) // if set, called between a successful claim and the handler

	c           *Consumer
	refusal     *deadletter.Refusal // why the message can never run, or nil
	pathCheck   *pathcheck.Probe    // nil for an ordinary message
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
	j := &Job{Delivery: d, Ledger: c.ledger, pathCheck: c.pathChecks.Match(m), c: c}
	j.Event = Event{MessageID: m.ID, Group: m.Group, PathCheck: j.pathCheck != nil}
	if j.Event.Key, j.refusal = c.readKey(m); j.refusal == nil {
		j.Event.TooOld, j.refusal = c.checkAge(m)
	}
	if j.refusal == nil {
		d.Key = j.Event.Key.StoreID()
	}
	if j.refusal == nil && c.cfg.Tenant.attribute != "" {
		d.Tenant = j.Event.Key.Tenant
	}
	if j.pathCheck != nil { // It is answered even if its attributes were stripped.
		j.refusal = nil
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

// refuse dead-letters a message that can never run.
func (j *Job) refuse(reason string, err error) queue.Disposal {
	j.refusal = &deadletter.Refusal{Reason: reason, Err: err}
	j.Event.Err = j.refusal
	return deadLetter(reason, err.Error())
}

// decode calls the application's decoder and returns the handler for this message.
func (j *Job) decode() (dedupe.Handler, error) {
	j.decoding = true
	handler, err := j.c.handler.decode(j.Message)
	j.decoding = false
	return handler, err
}

// runHandler runs the handler for op and records the outcome.
func (j *Job) runHandler(op *dedupe.Operation) (r dedupe.Report) {
	call := func(ctx context.Context, op *dedupe.Operation) (res dedupe.Result, err error) {
		j.CallHandler(ctx, func() { res, err = j.handler(context.WithValue(ctx, messageKey{}, j.Message), op) })
		return res, err
	}
	j.Supervise(func(s queue.Signals) {
		opts := dedupe.RunOptions{
			Abandon: s.Abandon, OutcomeContext: s.Grace, OnStart: j.CancelOnLoss, Unwritten: j.noteUnwritten,
			Revoked: func() bool { return j.Lost() != nil }, Probe: j.Probing(), ProviderUp: j.ProviderUp(),
			OnGoexit: func(r dedupe.Report) {
				j.afterGoexit = func() queue.Disposal {
					j.noteRun(r.HandlerErr)
					return j.conclude(op, &r)
				}
			},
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
