package outbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/store"
)

// Limits for one operation. Its messages and the largest result must fit into one DynamoDB item.
const (
	MaxMessages = 10
	MaxBytes    = 96 << 10 // all bodies, attributes and names, as stored
)

// Send adds a message that goes out if the handler succeeds. It calls no broker, and is safe for concurrent use.
// Call it before the effect if you can: if the message is refused, nothing has happened yet.
// After the handler has returned, Send returns an error.
func Send(ctx context.Context, op *dedupe.Operation, o dedupe.Outgoing) (err error) {
	late := (*engine.Operation)(op).Amend(func(rec store.Record, res *dedupe.Result) {
		res.Outgoing, err = Append(ctx, (*engine.Operation)(op).Ledger(), rec, res.Outgoing, o)
	})
	if err = cmp.Or(late, err); err != nil {
		return &engine.Error{Op: "send", Key: op.Key(), Err: err}
	}
	return nil
}

// Append is [Send] for reconcilers and operators. It checks and encodes messages for rec, and appends them to a copy
// of list. After an error it returns list unchanged.
func Append(
	ctx context.Context, l *engine.Ledger, rec store.Record, list []dedupe.Outgoing, messages ...dedupe.Outgoing,
) ([]dedupe.Outgoing, error) {
	all := slices.Clip(list)
	for _, o := range messages {
		if err := check(l, rec.Key, o); err != nil {
			return list, err
		}
		n := len(all)
		if n >= MaxMessages {
			return list, fmt.Errorf("an operation sends at most %d messages: let another worker fan out", MaxMessages)
		}
		enc, err := encoderOf(l)
		if err != nil {
			return list, err
		}
		o.ID, o.CreatedAt = messageID(rec, all, o), l.Now().UTC().Truncate(time.Millisecond)
		o.Key, o.Encoding, o.Size = cmp.Or(o.Key, o.ID), "", 0
		all = append(all, clone(o))
		if err := enc.EncodeMessage(ctx, rec.Key, n, &all[n]); err != nil {
			return list, err
		}
	}
	if size := sizeOf(all); size > MaxBytes {
		return list, fmt.Errorf("the operation's messages have %d bytes, at most %d are allowed: "+
			"keep the data elsewhere and send where it is", size, MaxBytes)
	}
	return all, nil
}

func check(l *engine.Ledger, key dedupe.Key, o dedupe.Outgoing) (err error) {
	box, _ := l.Config().Outbox.(Outbox)
	switch {
	case box.Sender == nil:
		return fmt.Errorf("%w: nobody would send the message: set a consumer's Config.Sender, "+
			"or set a ledger's Config.Outbox with outbox.New", dedupe.ErrSetup)
	case o.To == "":
		return errors.New("the message names no destination in To")
	case o.Key != "":
		if err := l.ValidateKey(dedupe.Key{Operation: key.Operation, ID: o.Key}); err != nil {
			return fmt.Errorf("the message's own key: %w", err)
		}
	}
	d := Dispatch{Key: key, Messages: []dedupe.Outgoing{clone(o)}}
	if fault := guard.Call(func() { err = guard.Readable(box.Sender.Check(d)) }); fault != nil {
		return fmt.Errorf("the sender's check %w", fault)
	}
	return err
}

// messageID is a downstream key, so the same work has the same ids even after its record is lost. It leaves out what
// may differ between two runs: the time, the body, a queue's region, and the messages to other destinations.
func messageID(rec store.Record, earlier []dedupe.Outgoing, o dedupe.Outgoing) string {
	name, position := path.Base(o.To), 0
	for _, e := range earlier {
		if path.Base(e.To) == name {
			position++
		}
	}
	// No step has a colon in its name. The generation is 0, because a reconciler voids keys only at a provider.
	return rec.DownstreamKey(fmt.Sprintf("message:%q:%d:%q", name, position, o.Key), 0)
}

func sizeOf(messages []dedupe.Outgoing) (size int) {
	for _, o := range messages {
		size += len(o.To) + len(o.Key) + len(o.Group) + len(o.Body)
		for name, value := range o.Attributes {
			size += len(name) + len(value)
		}
	}
	return size
}

func clone(o dedupe.Outgoing) dedupe.Outgoing {
	o.Attributes, o.Body = maps.Clone(o.Attributes), slices.Clone(o.Body)
	return o
}
