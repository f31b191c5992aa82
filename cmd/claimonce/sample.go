package main

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/operator"
	"github.com/claimonce/claimonce/queue"
)

// lookAtMessages samples real messages, to find the producers' mistakes with keys.
func (a *app) lookAtMessages(ctx context.Context, c *checkup, home queue.Source, worker *consumer.Consumer) error {
	if c.broker.queue == "" {
		return a.lookAtTopic(ctx, c, worker)
	}
	waiting, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	got, err := home.Receive(waiting, 10)
	if err != nil && ctx.Err() == nil && waiting.Err() != nil {
		c.note(true, "the queue is empty, so that no message was looked at", "")
		return nil
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if err != nil {
		if !c.denied(err, true, "the queue "+c.broker.queue, neededOfSQS) {
			c.errors(err)
		}
		return nil
	}
	c.judge(ctx, worker, got)
	return nil
}

// judge adds one finding for each kind of mistake in the messages.
func (c *checkup) judge(ctx context.Context, worker *consumer.Consumer, got []*queue.Message) {
	c.saw(fmt.Sprintf("%d of its messages", len(got)))
	odd := map[finding]int{}
	for _, m := range got {
		ahead, err := operator.PreviewRedrive(ctx, worker, m)
		if err != nil {
			if !c.deniedRecords(err) {
				c.errors(err)
			}
			continue
		}
		if ahead.Fate == operator.FateStays && ahead.Reason != "" && ahead.Record.State == 0 {
			why := strings.TrimSuffix(ahead.Why, "; "+deadletter.Advice(ahead.Reason))
			odd[finding{true, "would be refused: " + why, ""}]++
			continue
		}
		const fix = "make the key where the work is decided, and save it with the pending operation: package keys"
		switch name, lives := twin(m, ahead.Record.Key.ID, c.rules.key, c.rules.old); lives {
		case attemptLong:
			what := "have a key that is the same as " + name +
				": an id of a request, a message or a trace changes with each attempt, so retries take effect again"
			odd[finding{true, what, fix}]++
		case perhapsLonger:
			what := "have a key that is the same as " + name +
				": if a producer that tries again makes a new one, retries take effect again"
			odd[finding{false, what, fix}]++
		case longEnough:
		}
		if _, dated, _ := m.Attribute(c.rules.created); !dated { // ambiguous: refused above
			what := "have no attribute " + c.rules.created + ": their age is told by the queue, and a copy looks young"
			odd[finding{false, what, "send the operation's time, in RFC 3339"}]++
		}
	}
	byText := func(a, b finding) int { return strings.Compare(a.What, b.What) }
	for _, f := range slices.SortedFunc(maps.Keys(odd), byText) {
		what := fmt.Sprintf("%d of %d messages %s", odd[f], len(got), f.What)
		c.found = append(c.found, finding{f.Wrong, what, f.Fix})
	}
}
