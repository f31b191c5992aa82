package consumer_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/fingerprint"
	"github.com/claimonce/claimonce/queue"
)

// Delays must not change what happens to a message.

// A copy is young enough when it is received, waits for a free handler, and comes to its claim after the record of its
// first run has expired.
func TestAgeIsJudgedAgainAfterAWait(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		const window = 7 * 24 * time.Hour
		r.cfg.Workers, r.cfg.Ledger.Window = 1, window
		r.handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			if op.Key().ID == "long" {
				elapse(2 * time.Minute)
			}
			return "done", nil
		}
		m := message("a", `{"amount":1}`)
		m.SentAt = time.Now()
		r.queue.send(m)
		w := r.start()
		elapse(window - 15*time.Second) // the margins of two clocks take ten
		r.queue.send(message("long", `{"amount":1}`))
		elapse(time.Second)
		m.ID = "copy"
		r.queue.send(m)
		elapse(10 * time.Minute)
		w.stop()
		r.wantRuns("a", 1)
	})
}

// The claim is answered when little is left of its lease; then the store is well again.
func TestClaimThatWasAnsweredLateKeepsItsLease(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
			return "done", wait(ctx, 5*time.Minute)
		}
		r.store.takes = 40 * time.Second
		r.queue.send(message("a", `{"amount":1}`))
		w := r.start()
		elapse(39 * time.Second)
		r.store.mu.Lock()
		r.store.takes = 0
		r.store.mu.Unlock()
		elapse(20 * time.Minute)
		w.stop()
		r.wantRuns("a", 1)
	})
}

// deaf has a dead-letter queue that does not answer, and as any client makes no call on a context that has ended.
type deaf struct{ *fakeQueue }

func (s deaf) Settle(ctx context.Context, m *queue.Message, d queue.Disposal) (bool, error) {
	if d.Disposition == queue.DeadLettered {
		<-ctx.Done()
	}
	if ctx.Err() != nil {
		return false, ctx.Err()
	}
	return s.fakeQueue.Settle(ctx, m, d)
}

// A message is nacked if dead-lettering hangs. Otherwise it would block its group until the visibility timeout.
func TestMessageGoesBackAfterADeadLetterThatHung(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.queue.visibility = time.Hour
		r.src = deaf{r.queue}
		r.handle = func(context.Context, *dedupe.Operation, order) (string, error) {
			return "", dedupe.Permanent(errPlain)
		}
		r.queue.send(message("a", `{"amount":1}`))
		r.work(time.Minute)
		if len(r.queue.entry("m-a").delays) == 0 {
			t.Error("it was not handed back")
		}
	})
}

// openInPlace opens a sealed body as cipher.AEAD does where it may: into the same bytes.
func openInPlace(m *queue.Message) (string, error) {
	if m.Body[0] != 'S'^1 {
		return "", errors.New("message authentication failed")
	}
	for i := range m.Body {
		m.Body[i] ^= 1
	}
	return string(m.Body), nil
}

// It decodes anew after an outage of the store. A duplicate that older rules knew is fingerprinted after the decoder.
func TestDecoderMayWorkInPlace(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		rules := fingerprint.Config{Format: fingerprint.Raw}
		work := func(id string, during func()) {
			c, err := consumer.New(operation, r.queue, r.store,
				consumer.Decode(openInPlace, func(ctx context.Context, op *dedupe.Operation, _ string) (string, error) {
					return r.run(ctx, op, order{})
				}), consumer.Config{
					OnAbandoned: dedupe.Rerun, Ledger: dedupe.Config{Fingerprint: rules},
				})
			if err != nil {
				t.Fatal(err)
			}
			m := message("a", "")
			m.ID, m.Body = id, []byte{'S' ^ 1, 'a' ^ 1}
			r.queue.send(m)
			w := startWorker(t, c)
			during()
			elapse(time.Minute)
			w.stop()
		}
		work("first", func() {})
		r.store.fail(errBroken)
		work("second", func() {
			elapse(2 * time.Second)
			r.store.fail(nil)
		})
		rules = fingerprint.Config{Format: fingerprint.Raw, Version: "2", Previous: []fingerprint.Config{rules}}
		work("third", func() {})
		r.wantRuns("a", 1)
		r.wantEmpty()
		if dead := r.queue.letters(); len(dead) > 0 {
			t.Errorf("got dead letters %+v", dead)
		}
	})
}
