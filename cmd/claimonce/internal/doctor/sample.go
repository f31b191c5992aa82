package doctor

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/internal/oncall"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/queue"
)

const sampleSize, sampleTimeout = 10, 5 * time.Second

// sampleQueue receives real messages, to find the producers' mistakes with keys.
func (c *checkup) sampleQueue(ctx context.Context, source queue.Source, cons operator.Consumer) {
	waiting, cancel := context.WithTimeout(ctx, sampleTimeout)
	defer cancel()
	got, err := source.Receive(waiting, sampleSize)
	switch {
	case err == nil:
		c.messages(ctx, cons, got)
	case waiting.Err() != nil:
		c.note(true, "the queue is empty, so no message was checked", "")
	case !c.denied(err, true, "the queue "+c.Worker.Queue, neededByWorker):
		c.errors(err)
	}
}

// messages adds one finding for each kind of mistake in the messages.
func (c *checkup) messages(ctx context.Context, cons operator.Consumer, got []*queue.Message) {
	c.checked(fmt.Sprintf("%d of its messages", len(got)))
	counts := map[Finding]int{}
	for _, m := range got {
		preview, err := oncall.PreviewRedrive(ctx, cons, m)
		if err != nil {
			if !c.deniedRecords(err) {
				c.errors(err)
			}
			continue
		}
		if preview.Fate == oncall.FateStays && preview.Reason != "" && preview.Record.State == 0 {
			why := strings.TrimSuffix(preview.Why, "; "+deadletter.Advice(preview.Reason))
			counts[Finding{true, "would be refused: " + why, ""}]++
			continue
		}
		const fix = "make the key once, and save it with the pending operation: see package keys"
		name, lives := unstableID(m, preview.Record.Key.ID, c.Worker.KeyAttribute, c.Worker.OldKeyAttribute)
		switch lives {
		case perAttempt:
			what := "have a key that is the same as " + name +
				": a request, message or trace id changes with each attempt, so retries take effect again"
			counts[Finding{true, what, fix}]++
		case maybePerAttempt:
			what := "have a key that is the same as " + name +
				": if the producer makes a new one for each attempt, retries take effect again"
			counts[Finding{false, what, fix}]++
		case stable:
		}
		if _, dated, _ := m.Attribute(c.Worker.CreatedAtAttribute); !dated { // An ambiguous one was refused above.
			what := "have no attribute " + c.Worker.CreatedAtAttribute + ", so a resent copy looks new"
			counts[Finding{false, what, "send the operation's time, in RFC 3339"}]++
		}
	}
	byText := func(a, b Finding) int { return strings.Compare(a.What, b.What) }
	for _, f := range slices.SortedFunc(maps.Keys(counts), byText) {
		what := fmt.Sprintf("%d of %d messages %s", counts[f], len(got), f.What)
		c.Findings = append(c.Findings, Finding{f.Wrong, what, f.Fix})
	}
}
