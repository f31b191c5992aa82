package onlambda

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/queue"
)

// An event comes from a queue or from a schedule.
// https://docs.aws.amazon.com/lambda/latest/dg/with-sqs.html#example-standard-queue-message-event
type event struct {
	DetailType string `json:"detail-type"`
	Source     string // Only AWS can send an event whose source begins with "aws.".
	Records    []record
}

// A record has the fields of the SDK's message, in another case.
type record struct {
	types.Message

	EventSource, EventSourceARN string
}

// errOtherEvent keeps an event of another kind from counting as handled.
var errOtherEvent = fmt.Errorf("onlambda: %w: the event is neither a batch of one SQS queue nor a schedule's default "+
	"event; send events through the queue, and give the schedule no input or use onlambda.Sweep", queue.ErrSetup)

func (f *function) serve(ctx context.Context, payload json.RawMessage) error {
	return f.invoke(ctx, func(ctx context.Context) (leftRunning string, _ error) {
		var e event
		switch err := json.Unmarshal(payload, &e); {
		case err != nil: // Its text could quote the payload.
			return "", errOtherEvent
		case len(e.Records) > 0:
			return f.handle(ctx, e.Records)
		case e.DetailType == "Scheduled Event" && strings.HasPrefix(e.Source, "aws."):
			return f.sweep(ctx)
		}
		return "", errOtherEvent
	})
}

// handle is the [work] of an invocation that has brought messages.
func (f *function) handle(ctx context.Context, records []record) (leftRunning string, _ error) {
	msgs, err := f.adopt(ctx, records)
	if err != nil {
		return "", withAdvice(err)
	}
	if msgs[0].Group == "" { // If the batch is too large, the messages with the fewest receives left must not wait.
		slices.SortStableFunc(msgs, func(a, b *queue.Message) int { return cmp.Compare(b.Receives, a.Receives) })
	}
	batch, err := f.consumer.Handle(ctx, msgs)
	f.metrics.batch(batch.Events, firstReceives(records))
	if err = cmp.Or(err, batch.CheckErr); err != nil {
		return batch.LeftRunning, withAdvice(err)
	}
	return batch.LeftRunning, leftOf(batch.Events)
}

// adopt makes the event's records messages of the source, as if it had received them. It may take half of the time.
func (f *function) adopt(ctx context.Context, records []record) ([]*queue.Message, error) {
	arn, received := records[0].EventSourceARN, make([]types.Message, len(records))
	for i, r := range records {
		if r.EventSource != "aws:sqs" || r.EventSourceARN != arn {
			return nil, errOtherEvent
		}
		for name, a := range r.MessageAttributes { // SQS does not support lists, so a dead letter must not have them.
			a.StringListValues = nil
			a.BinaryListValues = nil
			r.MessageAttributes[name] = a
		}
		received[i] = r.Message
	}
	deadline, _ := ctx.Deadline()
	ctx, cancel := context.WithTimeout(ctx, time.Until(deadline)/2)
	defer cancel()
	return f.source.Adopt(ctx, arn, received)
}

// firstReceives says, by message id, when SQS first delivered each message.
func firstReceives(records []record) map[string]time.Time {
	times := make(map[string]time.Time, len(records))
	for _, r := range records {
		text := r.Attributes[string(types.MessageSystemAttributeNameApproximateFirstReceiveTimestamp)]
		if ms, err := strconv.ParseInt(text, 10, 64); err == nil && r.MessageId != nil {
			times[*r.MessageId] = time.UnixMilli(ms)
		}
	}
	return times
}

// messagesLeft fails an invocation. After a success, Lambda would delete all messages of the batch.
// It quotes no error of a handler, because Lambda logs it, and it could hold a payload.
type messagesLeft struct { //nolint:errname // Lambda's log shows this name.
	all, left, ran int
	why            string // why a message did not start, if that is worth knowing
	silent         bool   // SQS has not answered a call for one of them.
}

// leftOf returns a [messagesLeft] if any message must come back, and otherwise nil.
func leftOf(events []consumer.Event) error {
	m := &messagesLeft{all: len(events)}
	for _, e := range events {
		if e.Disposition == queue.Acked || e.Disposition == queue.DeadLettered {
			continue // If our delete has failed, Lambda's is welcome.
		}
		m.left++
		m.silent = m.silent || errors.Is(e.Err, errSilent)
		if e.Ran {
			m.ran++
		} else if err, ok := errors.AsType[*engine.Error](e.Err); ok {
			m.why = "; the store failed: " + err.Error()
		} else if errors.Is(e.Err, queue.ErrNotHeld) {
			m.why = cmp.Or(m.why, "; SQS refuses a receipt handle, because it has expired or the event is made up")
		}
	}
	if m.left == 0 {
		return nil
	}
	return m
}

func (m *messagesLeft) Error() string {
	why := m.why
	if m.silent {
		why += "; " + errSilent.Error()
	}
	return fmt.Sprintf("onlambda: %d of %d messages will come back (%d ran, %d did not start); "+
		"the invocation fails so that Lambda keeps them%s", m.left, m.all, m.ran, m.left-m.ran, why)
}

// atOnce is how many messages are settled or extended at a time. Ten share a connection. A batch can have 10,000
// messages, and a function only 1,024 open files.
// https://docs.aws.amazon.com/lambda/latest/dg/gettingstarted-limits.html
const atOnce = 1000

// An adopter is sqs.Source, or a wrapper that embeds it.
type adopter interface {
	queue.Source
	Adopt(ctx context.Context, queueARN string, received []types.Message) ([]*queue.Message, error)
}

// A source makes calls that end within their invocation.
type source struct {
	adopter

	calls chan struct{}
}

var errSilent = errors.New("SQS did not answer: " + vpcAdvice)

// call gives f a context that ends with the time for settling. A call that waits for its turn ends then too.
func (s source) call(ctx context.Context, f func(context.Context) error) error {
	end := retry.End(ctx).Add(settleTime)
	ctx, cancel := context.WithDeadline(retry.WithEnd(ctx, end), end)
	defer cancel()
	var err error
	select {
	case s.calls <- struct{}{}:
		defer func() { <-s.calls }()
		err = f(ctx)
	case <-ctx.Done():
		err = ctx.Err()
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("%w; %w", err, errSilent)
	}
	return err
}

// Extend ignores a cancellation during its call. The call would go on anyway, and nobody would wait for it.
func (s source) Extend(ctx context.Context, m *queue.Message) error {
	return s.call(context.WithoutCancel(ctx), func(limited context.Context) error {
		if err := context.Cause(ctx); err != nil {
			return err
		}
		return s.adopter.Extend(limited, m)
	})
}

// Settle strips an ack of any permission to wait for other acks, because the function pays for that time.
func (s source) Settle(ctx context.Context, m *queue.Message, d queue.Disposal) (moved bool, err error) {
	if d.Disposition == queue.Abandoned { // It makes no call, and may come after the time for calls.
		return s.adopter.Settle(ctx, m, d)
	}
	if d.Disposition == queue.Acked {
		d = queue.Disposal{Disposition: queue.Acked}
	}
	err = s.call(ctx, func(ctx context.Context) (err error) {
		moved, err = s.adopter.Settle(ctx, m, d)
		return err
	})
	return moved, err
}
