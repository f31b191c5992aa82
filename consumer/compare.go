package consumer

import (
	"cmp"
	"fmt"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/worker"
	"github.com/claimonce/claimonce/queue"
)

// compared returns the data that makes the message's fingerprint.
func (j *job) compared() ([]byte, error) {
	m := j.Message
	switch {
	case j.route.cfg.Compare != nil:
	case m.Stable != nil:
		return m.Stable, nil
	default:
		return m.Body, nil
	}
	ctx := j.StoreContext()
	j.decoding = true
	data, err := j.route.cfg.Compare(ctx, ownCopy(m))
	var body []byte
	if err == nil {
		body, err = engine.Comparable(data) // It may call the application's MarshalJSON.
	}
	j.decoding = false
	if err == nil {
		return body, nil
	}
	if ctx.Err() != nil { // A timeout or a stop says nothing about the message.
		err = dedupe.RetryAfter(err, 0)
	}
	return nil, fmt.Errorf("the function Compare: %w", err)
}

// compareLater lets a message wait. Without a fingerprint there is no claim, so no record counts or lists the tries.
// So a message that fails while others succeed goes back, and the queue's receive limit ends it.
func (j *job) compareLater(err error) queue.Disposal {
	delay, unavailable := engine.RetryOf(err)
	d := worker.Nack(cmp.Or(delay, j.route.backoff().AfterFailure(max(j.Message.Receives, 1))))
	j.Event.Err = err
	switch {
	case !unavailable, j.Interrupted():
	case j.RefusedAlone():
		d = worker.Nack(max(delay, j.Receives().InOutage()))
	default:
		d = j.ProviderFailed(err, delay, false)
	}
	if d.Disposition == queue.Nacked { // The worker reports an outage itself. The error may quote the body.
		j.route.log.WarnContext(j.Context(), "Compare asked for a retry; return a plain error if waiting cannot help",
			"message_id", j.Message.ID, "key_hash", j.KeyHash(), "receives", j.Message.Receives, "retry_in", d.Delay)
	}
	return d
}
