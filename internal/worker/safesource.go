package worker

import (
	"context"
	"errors"
	"slices"

	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/queue"
)

// safeSource turns a source's panic into an error. Otherwise it would end the process with all running handlers.
type safeSource struct{ inner queue.Source }

func (s safeSource) receive(ctx context.Context, limit int) (msgs []*queue.Message, err error) {
	defer guard.Recover(&err, "the source")
	msgs, err = s.inner.Receive(ctx, limit)
	if slices.Contains(msgs, nil) {
		msgs = slices.DeleteFunc(msgs, func(m *queue.Message) bool { return m == nil })
		err = errors.Join(err, errors.New("the source handed out a message that is nil"))
	}
	if err == nil && len(msgs) == 0 { // Without an error there would be no back-off, and the worker would spin.
		err = errors.New("the source returned no message and no error")
	}
	return msgs, err
}

func (s safeSource) settle(ctx context.Context, m *queue.Message, how queue.Disposal) (moved bool, err error) {
	defer guard.Recover(&err, "the source")
	return s.inner.Settle(ctx, m, how)
}

func (s safeSource) extend(ctx context.Context, m *queue.Message) (err error) {
	defer guard.Recover(&err, "the source")
	return s.inner.Extend(ctx, m)
}

func (s safeSource) close(ctx context.Context) (err error) {
	defer guard.Recover(&err, "the source")
	return s.inner.Close(ctx)
}
