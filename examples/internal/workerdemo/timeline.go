package workerdemo

import (
	"slices"
	"strings"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/examples/internal/workerdemo/bank"
	"github.com/claimonce/claimonce/queue"
)

// A refundTimeline prints what happens to one refund. Each line reports an actual event from the worker or the bank, so
// a run against existing records shows only skipped messages.
type refundTimeline struct {
	out     *display
	key     dedupe.Key
	started time.Time
}

// startTimeline follows the first refund whose response will be lost, or the first request if there is none.
func startTimeline(out *display, operation string, reqs []inputMessage) *refundTimeline {
	keyOf := func(m inputMessage) dedupe.Key {
		id := m.Attributes[queue.DefaultKeyAttribute]
		return dedupe.Key{Tenant: m.Attributes["Tenant"], Operation: operation, ID: id}
	}
	index := slices.IndexFunc(reqs, func(m inputMessage) bool {
		return strings.HasPrefix(m.chargeID(), bank.LostResponsePrefix)
	})
	key := keyOf(reqs[max(index, 0)])
	copies := 0
	for _, m := range reqs {
		if keyOf(m) == key {
			copies++
		}
	}
	out.printf("\nFollowing one refund (key %.8s..., copies sent: %d):\n", key.ID, copies)
	return &refundTimeline{out: out, key: key, started: time.Now()}
}

func (r *refundTimeline) print(actor, action string) {
	r.out.printf("%7.1fs  %-10s  %s\n", time.Since(r.started).Seconds(), actor, action)
}

func (r *refundTimeline) onLostResponse(reference, id string) {
	if reference == r.key.StoreID() {
		r.print("bank", "pays "+id+", but its response is lost")
	}
}

func (r *refundTimeline) onTransition(t dedupe.Transition) {
	if t.Key != r.key || t.Err != nil {
		return
	}
	switch {
	case t.From == t.To: // Ignore writes that keep the state, such as lease renewals.
	case t.To == dedupe.StateInProgress:
		r.print("worker", "claims the key and runs the handler")
	case t.To == dedupe.StateUnknown:
		r.print("worker", "marks the refund unknown: a retry could pay twice")
	case t.To == dedupe.StateCompleted && t.From == dedupe.StateUnknown:
		r.print("reconciler", "finds the payment at the bank and stores the result")
	default:
		r.print("store", "records the refund as "+string(t.To))
	}
}

func (r *refundTimeline) onDelivery(e consumer.Event) {
	switch {
	case e.Key != r.key:
	case e.Disposition == queue.DeadLettered:
		r.print("worker", "dead-letters the message: "+explainDeadLetter(e.Reason))
	case e.Disposition == queue.Acked && e.Skipped:
		r.print("worker", "gets the message again and skips it: already paid")
	}
}
