package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/internal/keytext"
	"github.com/claimonce/claimonce/internal/wiretap"
	"github.com/claimonce/claimonce/store"
)

// Limits for one operation. Its messages and the largest result must fit into one DynamoDB item.
const (
	MaxMessages = 10
	MaxBytes    = 96 << 10 // all bodies, attributes and names, as stored
)

// operationAttribute repeats queue.DefaultOperationAttribute, because the ledger knows no queues.
const operationAttribute = "Operation-Name"

// Append checks and encodes messages for rec, and appends them to a copy of list.
// After an error it returns list unchanged.
func (l *Ledger) Append(
	ctx context.Context, rec store.Record, list []store.Outgoing, messages ...store.Outgoing,
) ([]store.Outgoing, error) {
	all := slices.Clip(list)
	for _, o := range messages {
		o.Key = l.outgoingKey(o.Key)
		if err := l.checkMessage(rec.Key, o); err != nil {
			return list, err
		}
		n := len(all)
		if n >= MaxMessages {
			return list, fmt.Errorf("an operation sends at most %d messages: let another worker fan out", MaxMessages)
		}
		o.ID, o.CreatedAt = messageID(rec, all, o), l.Now().UTC().Truncate(time.Millisecond)
		o.Key, o.Encoding, o.Size = cmp.Or(o.Key, o.ID), "", 0
		o.Accepted = false
		all = append(all, cloneMessage(o))
		if l.cfg.Results == nil {
			continue
		}
		if err := l.cfg.Results.EncodeMessage(wiretap.Unwatched(ctx), rec.Key, n, &all[n]); err != nil {
			return list, err
		}
	}
	if size := sizeOf(all); size > MaxBytes {
		return list, fmt.Errorf("the operation's messages have %d bytes, at most %d are allowed: "+
			"keep the data elsewhere and send where it is", size, MaxBytes)
	}
	return all, nil
}

// outgoingKey refuses no key, because a handler usually sends after its effect, and no retry would change the key.
// A blank key counts as none. Otherwise the receiver would take all such messages for one.
func (l *Ledger) outgoingKey(id string) string {
	if errors.Is(l.ValidateKey(store.Key{ID: id}), store.ErrMissingKey) {
		return ""
	}
	return keytext.Outgoing(id, l.cfg.KeyCharacters)
}

func (l *Ledger) checkMessage(key store.Key, o store.Outgoing) (err error) {
	switch {
	case l.cfg.Sender == nil:
		return Misconfigured("nobody would send the message: set the ledger's Config.Sender")
	case o.To == "":
		return &misuseError{"the message names no destination in To"}
	}
	if err := checkOperation(o); err != nil {
		return err
	}
	d := store.Dispatch{Key: key, Messages: []store.Outgoing{cloneMessage(o)}}
	if fault := guard.Call(func() { err = guard.Readable(l.cfg.Sender.Check(d)) }); fault != nil {
		return fmt.Errorf("the sender's check %w", fault)
	}
	if err != nil { // A handler will return this error, and that is logged.
		return sendError{cause: err}
	}
	return nil
}

// checkOperation makes sure that a message names its operation only on purpose. A handler that copies its own message's
// attributes would otherwise order its own operation again, or have the receiver refuse every message.
func checkOperation(o store.Outgoing) error {
	for name := range o.Attributes {
		if strings.EqualFold(name, operationAttribute) {
			return &misuseError{"the message has the attribute " + name + ": leave it out, " +
				"and set Operation if the destination's worker has routes"}
		}
	}
	if o.Operation != "" && (store.Key{Operation: o.Operation, ID: "-"}).Validate("") != nil {
		return &misuseError{fmt.Sprintf("the message's Operation must be text of at most %d bytes, "+
			"without control characters", store.MaxScopeLength)}
	}
	return nil
}

// messageID is a downstream key, so the same work has the same ids even after its record is lost. It leaves out what
// may differ between two runs: the time, the body, a queue's region, and the messages to other destinations.
func messageID(rec store.Record, earlier []store.Outgoing, o store.Outgoing) string {
	name, position := path.Base(o.To), 0
	for _, e := range earlier {
		if path.Base(e.To) == name {
			position++
		}
	}
	// No step has a colon in its name. The generation is 0, because a reconciler voids keys only at a provider.
	return rec.DownstreamKey(fmt.Sprintf("message:%+q:%d:%+q", name, position, o.Key), 0)
}

func sizeOf(messages []store.Outgoing) (size int) {
	for _, o := range messages {
		size += len(o.To) + len(o.Operation) + len(o.Key) + len(o.Group) + len(o.Body)
		for name, value := range o.Attributes {
			size += len(name) + len(value)
		}
	}
	return size
}

func cloneMessage(o store.Outgoing) store.Outgoing {
	o.Attributes, o.Body = maps.Clone(o.Attributes), slices.Clone(o.Body)
	return o
}
