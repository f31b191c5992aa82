package worker_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/fingerprint"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
)

// Delays must not change what happens to a message.

// A copy is young enough when it is received, waits for a free handler, and comes to its claim after the record of its
// first run has expired.
func TestAgeIsJudgedAgainAfterAWait(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		const window = 7 * 24 * time.Hour
		r.Config.Workers, r.Config.Ledger.Window = 1, window
		r.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			if op.Key().ID == "long" {
				elapse(2 * time.Minute)
			}
			return "done", nil
		}
		m := message("a", `{"amount":1}`)
		m.SentAt = time.Now()
		r.Queue.Send(m)
		w := r.Start()
		elapse(window - 15*time.Second) // the margins of two clocks take ten
		r.Queue.Send(message("long", `{"amount":1}`))
		elapse(time.Second)
		m.ID = "copy"
		r.Queue.Send(m)
		elapse(10 * time.Minute)
		w.Stop()
		r.WantRuns("a", 1)
	})
}

// The claim is answered when little is left of its lease; then the store is well again.
func TestClaimThatWasAnsweredLateKeepsItsLease(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Handle = workertest.Takes(5 * time.Minute)
		r.Store.Takes = 40 * time.Second
		r.Queue.Send(message("a", `{"amount":1}`))
		w := r.Start()
		elapse(39 * time.Second)
		r.Store.Mu.Lock()
		r.Store.Takes = 0
		r.Store.Mu.Unlock()
		elapse(20 * time.Minute)
		w.Stop()
		r.WantRuns("a", 1)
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
		r.Queue.Visibility = time.Hour
		r.Source = deaf{r.Queue}
		r.Handle = workertest.Fails(dedupe.Permanent(errPlain))
		r.Queue.Send(message("a", `{"amount":1}`))
		r.Work(time.Minute)
		if len(r.Queue.Entry("m-a").Delays) == 0 {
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
			c, err := workertest.New(workertest.Operation, r.Queue, r.Store,
				consumer.Decode(openInPlace, func(ctx context.Context, op *dedupe.Operation, _ string) (string, error) {
					return r.Run(ctx, op, order{})
				}), consumer.Config{
					Recovery: dedupe.AtLeastOnce(), Ledger: dedupe.Config{Fingerprint: rules},
				})
			if err != nil {
				t.Fatal(err)
			}
			m := message("a", "")
			m.ID, m.Body = id, []byte{'S' ^ 1, 'a' ^ 1}
			r.Queue.Send(m)
			w := workertest.StartWorker(t, c)
			during()
			elapse(time.Minute)
			w.Stop()
		}
		work("first", func() {})
		r.Store.Fail(errBroken)
		work("second", func() {
			elapse(2 * time.Second)
			r.Store.Fail(nil)
		})
		rules = fingerprint.Config{Format: fingerprint.Raw, Version: "2", Previous: []fingerprint.Config{rules}}
		work("third", func() {})
		r.WantRuns("a", 1)
		r.WantEmpty()
		if dead := r.Queue.Letters(); len(dead) > 0 {
			t.Errorf("got dead letters %+v", dead)
		}
	})
}
