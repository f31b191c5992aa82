package console

import (
	"context"
	"time"

	"github.com/claimonce/claimonce/internal/oncall"
)

type lettersPage struct {
	At      time.Time
	None    string // the queue that gave no dead letter at the last look
	Include oncall.Include
	Queues  []queueLetters
}

type queueLetters struct {
	queueState
	ByReason map[string][]letter
	By       string
	Until    time.Time
	FIFO     bool
}

// include treats a failed operation's redrive as the decision that it contains: it allows a retry.
func (c *Console) include(p Person) oncall.Include {
	return oncall.Include{Failed: p.may(Decide), Refused: true}
}

func (c *Console) showLetters(ctx context.Context, v visit) (page, error) {
	s := c.watcher.look(ctx)
	p := lettersPage{At: s.tried, None: v.form.Get("none"), Include: c.include(v.Person)}
	for _, state := range s.Queues {
		t := c.trays[state.Name]
		t.mu.Lock()
		q := queueLetters{state, map[string][]letter{}, t.by, t.until, t.batch != nil && t.batch.FIFO}
		for _, l := range t.letters {
			l.Proposal = c.proposalFor(l)
			q.ByReason[l.DeadFor()] = append(q.ByReason[l.DeadFor()], l)
		}
		t.mu.Unlock()
		p.Queues = append(p.Queues, q)
	}
	return page{template: "letters", Title: "Dead letters", Data: p}, nil
}
