package onlambda_test

import (
	"testing"
	"time"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"

	onlambda "github.com/claimonce/claimonce/adapters/lambda"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/store"
)

// leaveUnknown makes the function of another source pay the refund "a", and lose the answer. Its message is gone.
func (r *rig) leaveUnknown(source string) {
	r.change = func(c *consumer.Config) { c.Ledger.Source = source }
	r.die(r.config().Store, "a")
	r.change = func(*consumer.Config) {}
}

func TestASweepAsksOnlyAboutItsOwnSource(t *testing.T) {
	t.Parallel()
	inBubble(t, "refunds", func(t *testing.T, r *rig) {
		r.leaveUnknown("the other queue")
		sweep := func(want store.State, questions int32) {
			t.Helper()
			err := r.invoke(onlambda.Sweep(r.config()), schedule)
			if got, asked := r.state("a"), r.questions.Load(); err != nil || got != want || asked != questions {
				t.Errorf("got %v after %d questions (%v), want %v after %d", got, asked, err, want, questions)
			}
		}
		sweep(store.StateUnknown, 0)
		r.change = func(c *consumer.Config) { c.Ledger.Source = "the other queue" }
		<-time.After(time.Hour)
		sweep(store.StateCompleted, 1)
	})
}

func TestOnlyItsOwnRequestLetsAFunctionAskAboutAnotherSource(t *testing.T) {
	t.Parallel()
	inBubble(t, "refunds", func(t *testing.T, r *rig) {
		r.leaveUnknown("the other queue")
		reusedKey := &awssqs.SendMessageInput{QueueUrl: &r.url, MessageBody: new(`{"id":"a","cents":1}`)}
		must(r.client.SendMessage(t.Context(), reusedKey))
		r.poll(mapping{})
		if asked := r.questions.Load(); asked != 0 {
			t.Errorf("got %d questions for a message that reuses the key, want none", asked)
		}

		r.send("a")
		r.poll(mapping{})
		r.wantPaid(1, "a")
		if got := r.state("a"); got != store.StateCompleted {
			t.Errorf("got %v, want completed", got)
		}
	})
}
