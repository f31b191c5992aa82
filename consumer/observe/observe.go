package observe

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/internal/setting"
	"github.com/claimonce/claimonce/queue"
)

// Reasons in a [consumer.Verdict], in addition to those of package deadletter.
const (
	Replayed         = "replayed"            // The stored result would have answered the message.
	Busy             = "request_in_progress" // Another run of the key is under way.
	NewerSchema      = "newer_schema"        // The record needs a worker of a newer release.
	StoreUnavailable = "store_unavailable"   // The message would have waited for the store.
)

// storeTimeout limits each call to the store, retries included.
const storeTimeout = time.Second

// Only returns the value for [consumer.Advanced].ObserveOnly. The reason is logged as a warning.
// An empty reason leaves the mode off, so that a flag or an environment variable can switch it.
func Only(reason string) func(consumer.Config) (consumer.Process, error) {
	if reason == "" {
		return nil
	}
	return func(cfg consumer.Config) (consumer.Process, error) {
		var p setting.Problems
		p.If(cfg.Ledger.Outbox != nil, "ObserveOnly excludes Sender: let the handler send as it does today")
		p.If(cfg.KeyLimit != nil, "ObserveOnly excludes KeyLimit: it would keep handlers from running")
		p.If(cfg.Reconciler != nil, "ObserveOnly excludes Reconciler: any delivery may make its answer wrong")
		p.If(cfg.Ledger.Transactional, "ObserveOnly excludes Ledger.Transactional: the record may not be written")
		if len(p) > 0 {
			return nil, errors.Join(p...)
		}
		cfg.Logger.Warn("observe only: every message runs, whatever its record says; duplicates take effect",
			"reason", reason)
		o := &observer{log: cfg.Logger}
		o.breaker.pauses = retry.Backoff{Base: 2 * time.Second, Top: time.Minute}
		return o.process, nil
	}
}

type observer struct {
	log     *slog.Logger
	breaker breaker
}

// process runs the handler whatever the claim says.
func (o *observer) process(j *consumer.Job) queue.Disposal {
	if j.PathCheck != nil {
		return o.answerPathCheck(j)
	}
	if errors.Is(j.Message.Fault, queue.ErrStub) {
		return j.Refuse(deadletter.MalformedBody, j.Message.Fault)
	}
	handler, err := decode(j)
	if err != nil {
		j.Event.Err = noteMalformed(j, err)
		j.Event.WouldHave = refused(j)
		return j.Retry()
	}
	op, answer, verdict := o.claim(j)
	j.Event.Outcome, j.Event.WouldHave = answer.Outcome, verdict
	var result dedupe.Result
	report := j.RunHandler(op, func(ctx context.Context, op *dedupe.Operation) (_ dedupe.Result, err error) {
		result, err = handler(ctx, op)
		return result, err
	}, storeTimeout)

	if answer.Outcome == dedupe.OutcomeClaimed {
		usual := j.AfterRun(op, &report)
		j.Event.WouldHave = consumer.Verdict{
			Disposition: usual.Disposition, Reason: usual.Reason, Runs: true, Err: report.Err,
		}
	}
	if !j.Started() {
		j.Event.WouldHave = consumer.Verdict{}
	}
	d := byHandler(j, op, report)
	if d.Disposition == queue.Acked {
		o.resolveEarlierRun(j, answer, result)
	}
	return d
}

func decode(j *consumer.Job) (handler dedupe.Handler, err error) {
	if fault := guard.Call(func() { handler, err = j.Decode() }); fault != nil {
		return nil, fmt.Errorf("the decoder %w", fault)
	}
	return handler, err
}

// noteMalformed keeps an earlier refusal, because the usual mode would not have got as far as the body.
func noteMalformed(j *consumer.Job, err error) *deadletter.Refusal {
	malformed := &deadletter.Refusal{Reason: deadletter.MalformedBody, Err: err}
	j.Refusal = cmp.Or(j.Refusal, malformed)
	return malformed
}

func refused(j *consumer.Job) consumer.Verdict {
	return consumer.Verdict{Disposition: queue.DeadLettered, Reason: j.Refusal.Reason, Err: j.Refusal}
}

// byHandler decides from the handler's return value alone.
func byHandler(j *consumer.Job, op *dedupe.Operation, r dedupe.Report) queue.Disposal {
	switch returned := r.Event != ""; {
	case returned && r.HandlerErr == nil:
		return queue.Disposal{Disposition: queue.Acked}
	case !returned || j.Lost() != nil:
		return queue.Disposal{Disposition: queue.Abandoned}
	case r.Event == (dedupe.Fail{}).Name():
		d := queue.Disposal{Disposition: queue.DeadLettered, Attempts: op.Attempt(), Detail: r.Record.Reason}
		if d.Reason = deadletter.Failed; r.Outcome == dedupe.OutcomeExhausted {
			d.Reason = deadletter.Permanent
		}
		return d
	case j.Interrupted():
		return queue.Nack(0)
	case r.Delay > 0:
		return queue.Nack(r.Delay)
	}
	return j.Retry()
}

func (o *observer) answerPathCheck(j *consumer.Job) queue.Disposal {
	d := j.Retry()
	a, err := o.inTime(j, j.PathCheck.Claim)
	if err == nil {
		d, err = j.PathCheck.Answer(j.Delivery, a, storeTimeout)
	}
	j.Event.Err = err
	// During a stop no handler waits behind the check, and another worker may answer it.
	if d.Disposition != queue.Acked && j.Message.Group != "" && !j.Stopping() {
		o.log.Error("a path check could not be answered and is dropped, so that its group can go on; send another",
			"message_id", j.Message.ID, "err", err)
		return queue.Disposal{Disposition: queue.Acked}
	}
	return d
}
