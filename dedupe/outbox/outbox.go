package outbox

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/guard"
)

// A Sender passes messages to a broker. It must be safe for concurrent use.
type Sender interface {
	// Check reports what the destination would refuse, without calling it. It sees each message before it is stored,
	// without ID and CreatedAt. A bad message that passes Check stays unsent until an operator acts.
	Check(d Dispatch) error
	// Send returns nil once all messages are accepted durably. After an error, all may be sent again with the same ids.
	//
	// The error's text may quote a payload, so logs and callers see only its type. To show more, return an error that
	// implements slog.LogValuer, as the SQS and Kafka senders do. errors.Is and errors.As work either way.
	Send(ctx context.Context, d Dispatch) error
}

// A SendFunc is a [Sender] that has nothing to check.
type SendFunc func(ctx context.Context, d Dispatch) error

// Check implements [Sender].
func (SendFunc) Check(Dispatch) error { return nil }

// Send implements [Sender].
func (f SendFunc) Send(ctx context.Context, d Dispatch) error { return f(ctx, d) }

// A Dispatch holds the messages of one operation, in order. When a relay retries, it holds one message at a time.
type Dispatch struct {
	Key      dedupe.Key // of the operation that sends them
	Replayed bool       // they may have been sent before
	Messages []dedupe.Outgoing
}

// An Outbox connects a ledger to a Sender.
type Outbox struct {
	Sender Sender

	relays *sync.Map // the set of working relays
}

// New returns the value for [dedupe.Config].Outbox: an [Outbox], or nil if s is nil.
func New(s Sender) engine.Outbox {
	if s == nil {
		return nil
	}
	return Outbox{s, &sync.Map{}}
}

// Publish is for the ledger. It decodes the messages in place, and sends none unless all can be decoded.
func (b Outbox) Publish(
	ctx context.Context, l *engine.Ledger, key dedupe.Key, stored []dedupe.Outgoing, replayed bool,
) error {
	enc, err := encoderOf(l)
	if err != nil {
		return err
	}
	for i := range stored {
		if err := enc.DecodeMessage(ctx, key, i, &stored[i]); err != nil {
			return err
		}
	}
	d := Dispatch{Key: key, Replayed: replayed, Messages: stored}
	if accepted, _ := ctx.Value(acceptedKey{}).(*sync.Map); accepted != nil {
		err = b.sendRest(ctx, d, accepted)
	} else {
		err = b.send(ctx, d)
	}
	if err != nil {
		// After a set-up error, the relay cannot send either until a person acts.
		relayed := b.relayed(l, key) && !errors.Is(err, dedupe.ErrSetup)
		return fmt.Errorf("sending %d messages: %w", len(stored), sendError{err, relayed})
	}
	return nil
}

func (b Outbox) send(ctx context.Context, d Dispatch) error {
	return guard.Err(func() error { return b.Sender.Send(ctx, d) })
}

// An encoder is the part of results.Keeper that compresses and seals messages.
type encoder interface {
	EncodeMessage(ctx context.Context, key dedupe.Key, n int, o *dedupe.Outgoing) error
	DecodeMessage(ctx context.Context, key dedupe.Key, n int, o *dedupe.Outgoing) error
}

// encoderOf refuses a Keeper that knows only results. Otherwise a wrapper would silently turn off encryption.
func encoderOf(l *engine.Ledger) (encoder, error) {
	switch k := l.Config().Results.(type) {
	case nil:
		return plain{}, nil
	case encoder:
		return k, nil
	default:
		return nil, fmt.Errorf("%w: the Keeper %T cannot encode messages: embed a *results.Keeper", dedupe.ErrSetup, k)
	}
}

// plain is the encoder of a ledger without a Keeper.
type plain struct{}

func (plain) EncodeMessage(context.Context, dedupe.Key, int, *dedupe.Outgoing) error { return nil }

func (plain) DecodeMessage(_ context.Context, _ dedupe.Key, _ int, o *dedupe.Outgoing) error {
	if o.Encoding == "" {
		return nil
	}
	return fmt.Errorf("%w: a message is encoded as %q: set Config.Results as its writer did",
		dedupe.ErrSetup, o.Encoding)
}
