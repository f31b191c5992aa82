package onlambda

import (
	"context"
	"errors"
	"fmt"

	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/internal/invocation"
	"github.com/claimonce/claimonce/internal/latelog"
	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/queue"
)

// atOnce is how many messages are settled or extended at a time. Ten share a connection. A batch can have 10,000
// messages, and a function only 1,024 open files.
// https://docs.aws.amazon.com/lambda/latest/dg/gettingstarted-limits.html
const atOnce = 1000

// An adopter is sqs.Source, or a wrapper that embeds it.
type adopter interface {
	queue.Source
	latelog.Inheritor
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
	end := retry.End(ctx).Add(invocation.SettleTime)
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
