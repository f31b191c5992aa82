package observe

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/queue"
)

var (
	errSlow    = errors.New("observe: the claim was not answered within a second")
	errBreaker = errors.New("observe: no claim was made, because the store did not answer the last ones")
)

// claim always returns an operation to run. If the key could not be claimed, the verdict says why.
func (o *observer) claim(j *consumer.Job) (op *dedupe.Operation, a dedupe.Answer, v consumer.Verdict) {
	run := unclaimed(j)
	if j.Refusal != nil {
		return j.Ledger.Unclaimed(run), a, refused(j)
	}
	req := run.Request
	a, err := o.inTime(j, func(ctx context.Context) (dedupe.Answer, error) { return j.Ledger.Claim(ctx, req) })
	switch {
	case errors.Is(err, dedupe.ErrNewerSchema):
		a, v = dedupe.Answer{}, consumer.Verdict{Disposition: queue.Nacked, Reason: NewerSchema, Err: err}
	case err != nil:
		a, v = dedupe.Answer{}, consumer.Verdict{Reason: StoreUnavailable, Err: err}
	case a.Outcome == dedupe.OutcomeClaimed:
		return a.Operation, a, consumer.Verdict{Disposition: queue.Abandoned, Runs: true} // until the handler returns
	default:
		usual := j.AfterClaim(a)
		v = consumer.Verdict{Disposition: usual.Disposition, Reason: cmp.Or(usual.Reason, withheld(a.Outcome))}
	}
	run.Record = a.Record
	return j.Ledger.Unclaimed(run), a, v
}

// withheld names the outcomes that neither run the handler nor make a dead letter.
func withheld(o dedupe.Outcome) string {
	if o == dedupe.OutcomeReplay {
		return Replayed
	}
	if o == dedupe.OutcomePending {
		return deadletter.Pending
	}
	return Busy
}

// unclaimed describes a run without a claim. Its steps get the same keys as those of a claimed run, if possible.
func unclaimed(j *consumer.Job) dedupe.Unclaimed {
	m := j.Message
	// A message that is refused only for its age keeps the keys that it had while it was young.
	if r := j.Refusal; r == nil || r.Reason == deadletter.OlderThanWindow || r.Reason == deadletter.MalformedCreated {
		req, err := j.Ledger.Request(j.Event.Key, m.Body)
		if err == nil {
			return dedupe.Unclaimed{Request: req, Attempt: m.Receives}
		}
		_ = noteMalformed(j, err)
	}
	fallback := "message " + m.ID
	if m.ID == "" {
		fallback = "delivery " + rand.Text()
	}
	return dedupe.Unclaimed{Request: dedupe.Request{Key: j.Event.Key}, Attempt: m.Receives, KeyFallback: fallback}
}

// inTime waits at most storeTimeout for claim. If the claim succeeds later, it is released in the background.
func (o *observer) inTime(j *consumer.Job, claim func(context.Context) (dedupe.Answer, error)) (dedupe.Answer, error) {
	allowed, probe := o.breaker.allow()
	if !allowed {
		return dedupe.Answer{}, errBreaker
	}
	type result struct {
		dedupe.Answer

		err error
	}
	ctx, cancel := context.WithTimeout(j.Context(), storeTimeout)
	done := make(chan result, 1)
	j.Go(func(context.Context) {
		defer cancel()
		var r result
		r.err = guard.Err(func() (err error) {
			r.Answer, err = claim(ctx)
			return err
		})
		done <- r
	})
	<-ctx.Done()
	r := result{err: errSlow}
	select {
	case r = <-done:
	default:
		j.Go(func(context.Context) {
			if op := (<-done).Operation; op != nil {
				op.Run(ctx, nil, dedupe.RunOptions{}) // ctx has ended, so this only gives the attempt back.
			}
		})
	}
	o.tellBreaker(j, probe, r.err)
	return r.Answer, r.err
}

func (o *observer) tellBreaker(j *consumer.Job, probe bool, err error) {
	answered := err == nil || errors.Is(err, dedupe.ErrNewerSchema) || errors.Is(err, dedupe.ErrDamaged)
	if !answered && !probe && j.Context().Err() != nil { // The stop ended the call.
		return
	}
	switch changed := o.breaker.record(probe, answered); {
	case changed && answered:
		o.log.Info("the store answers again")
	case changed:
		o.log.Error("the store cannot be reached: messages are run without a claim until it answers", "err", err)
	}
}
