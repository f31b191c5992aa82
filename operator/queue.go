package operator

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
)

// A Queue is a queue or topic together with its dead letters. Packages operator/sqs and operator/kafka implement it.
// It must be safe for concurrent use.
type Queue interface {
	// Depth counts messages without receiving any.
	Depth(ctx context.Context) (Depth, error)
	// Open prepares to receive dead letters. The caller closes the route's Dead source.
	Open(ctx context.Context) (*Route, error)
}

// Depth holds approximate message counts. A count is -1 if the broker cannot tell.
type Depth struct{ Waiting, InFlight, Dead int64 }

// A Route leads from the dead letters back to their queue.
type Route struct {
	Name     string       // the destination
	Consumer Consumer     // the destination's consumer; it need not run
	Dead     queue.Source // delivers the dead letters
	// Send copies a dead letter to the destination, then acks it. The copy must have the attributes named in keep.
	Send func(ctx context.Context, m *queue.Message, keep []string) error
	Hold time.Duration // how long a received dead letter stays hidden from others; 0 means until Dead is closed
	Join time.Duration // the extra time that the first dead letter may take to arrive
	FIFO bool          // dead letters arrive in order, and a held one hides the rest of its group
}

// A Selection says which dead letters [Desk.Look] returns.
type Selection struct {
	Scope   Scope         // only letters in this scope
	Limit   int           // the most letters to return; default 50
	Idle    time.Duration // stop when no letter has arrived for this long; default 5 s
	Reasons []string      // only letters with one of these reasons
	Keys    []string      // only letters with one of these bare keys or whole ids; what looks like an id is an id
}

func (s Selection) has(l Letter) bool {
	key := l.Record.Key
	_, err := dedupe.ParseStoreID(key.ID)
	return s.Scope.Has(key) && (len(s.Reasons) == 0 || slices.Contains(s.Reasons, l.Message.DeadFor)) &&
		(len(s.Keys) == 0 || slices.Contains(s.Keys, key.StoreID()) || err != nil && slices.Contains(s.Keys, key.ID))
}

// Look receives dead letters and previews their redrive, at one read each. All received letters, selected or not, stay
// hidden from others until you close the batch. The batch outlives ctx.
func (d *Desk) Look(ctx context.Context, q Queue, s Selection) (*Batch, error) {
	s.Limit, s.Idle = cmp.Or(max(s.Limit, 0), 50), cmp.Or(max(s.Idle, 0), 5*time.Second)
	route, err := q.Open(ctx)
	if err != nil {
		return nil, err
	}
	b := &Batch{Queue: route.Name, FIFO: route.FIFO, desk: d, route: route}
	if route.Hold > 0 {
		b.Until = time.Now().Add(route.Hold)
	}
	if b.Letters, err = route.receive(ctx, s); err != nil {
		return nil, errors.Join(err, b.Close(ctx))
	}
	// Sorting restores each group's order. On a FIFO queue it would break it: SQS resets the time of a moved message.
	if !route.FIFO {
		slices.SortStableFunc(b.Letters, func(x, y Letter) int { return x.Message.SentAt.Compare(y.Message.SentAt) })
	}
	return b, nil
}

func (r *Route) receive(ctx context.Context, s Selection) ([]Letter, error) {
	var letters []Letter
	seen := map[string]bool{}
	for end := time.Now().Add(r.Join + s.Idle); len(letters) < s.Limit && time.Now().Before(end); {
		waiting, cancel := context.WithDeadline(ctx, end)
		messages, err := r.Dead.Receive(waiting, min(10, s.Limit-len(letters)))
		if waiting.Err() != nil {
			err = context.Cause(ctx) // nil if the queue is merely idle
		}
		cancel()
		if err != nil {
			return nil, err
		}
		for _, m := range messages {
			if seen[m.ID] {
				continue
			}
			l, err := r.preview(ctx, m)
			if err != nil {
				return nil, err
			}
			if s.has(l) {
				letters = append(letters, l)
			}
			seen[m.ID], end = true, time.Now().Add(s.Idle)
		}
	}
	return letters, nil
}

// preview keeps one unreadable record from hiding the other letters.
func (r *Route) preview(ctx context.Context, m *queue.Message) (Letter, error) {
	p, err := PreviewRedrive(ctx, r.Consumer, m)
	switch {
	case errors.Is(err, dedupe.ErrNewerSchema):
		p.Why = "a newer version of claimonce wrote its record: look again with that version"
	case errors.Is(err, dedupe.ErrDamaged):
		p.Why = "its record is damaged: repair it, then look again (" + err.Error() + ")"
	default:
		return Letter{Redrive: p, Message: m}, err
	}
	p.Fate = FateStays
	return Letter{Redrive: p, Message: m, Unreadable: true}, nil
}
