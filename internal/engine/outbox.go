package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/internal/keytext"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/sentinel"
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
		o.ID = messageID(rec, all, o)
		o.CreatedAt = l.Now().UTC().Truncate(time.Millisecond)
		o.Key = cmp.Or(o.Key, o.ID)
		o.Encoding = ""
		o.Size = 0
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
	o.Attributes = maps.Clone(o.Attributes)
	o.Body = slices.Clone(o.Body)
	return o
}

// Dispatch sends the unsent messages of a completed operation, marks them as sent, and returns the new record.
// replayed says that the caller is not the run that made the messages. It then sends them one by one, to learn which
// of them fail.
// After an error, the next duplicate or a reconciler sends them again. [outcome.ErrNoResult] means that they are lost.
func (l *Ledger) Dispatch(ctx context.Context, rec store.Record, replayed bool) (store.Record, error) {
	if !rec.Undispatched() {
		return rec, nil
	}
	if err := l.sendUnsent(ctx, rec, replayed, direct); err != nil {
		return rec, err
	}
	return l.Apply(ctx, rec, rules.Dispatched{Owner: rec.Lease.Owner})
}

// direct is the [Courier] that only sends.
func direct(ctx context.Context, _ store.Outgoing, send func(context.Context) error) error {
	return send(ctx)
}

// sendUnsent sends a record's messages. If only some of them are accepted, it notes those in the record.
func (l *Ledger) sendUnsent(ctx context.Context, rec store.Record, replayed bool, courier Courier) error {
	messages, err := l.decodedMessages(ctx, rec)
	if err != nil {
		return &Error{Op: "dispatch", Key: rec.Key, Err: err}
	}
	d := store.Dispatch{Key: rec.Key, Replayed: replayed, Messages: messages}
	var accepted []int
	if replayed || slices.ContainsFunc(messages, func(o store.Outgoing) bool { return o.Accepted }) {
		accepted, err = l.sendEach(ctx, d, courier)
	} else {
		err = l.send(ctx, d)
	}
	if err == nil {
		return nil
	}
	if len(accepted) > 0 { // If this write fails, the next try only sends more copies.
		_, _ = l.Apply(ctx, rec, rules.Dispatched{Owner: rec.Lease.Owner, Only: accepted})
	}
	// After a set-up error, the relay cannot send either until a person acts.
	relayed := l.relayed(rec.Key) && !errors.Is(err, store.ErrSetup)
	err = fmt.Errorf("sending %d messages: %w", len(messages), sendError{err, relayed})
	return &Error{Op: "dispatch", Key: rec.Key, Err: err}
}

// decodedMessages returns a record's messages, or none unless all can be decoded.
func (l *Ledger) decodedMessages(ctx context.Context, rec store.Record) ([]store.Outgoing, error) {
	messages := rec.Result.Clone().Outgoing // They are decoded in place.
	switch {
	case len(messages) != rec.Outbox.Count:
		return nil, fmt.Errorf("%w: only %d of %d messages are stored: "+
			"send them by hand, then run claimonce resolve --drop-messages",
			outcome.ErrNoResult, len(messages), rec.Outbox.Count)
	case l.cfg.Sender == nil:
		return nil, fmt.Errorf("%w: the operation has messages to send: set the ledger's Config.Sender", store.ErrSetup)
	}
	for i := range messages {
		if err := l.decodeMessage(ctx, rec.Key, i, &messages[i]); err != nil {
			return nil, err
		}
	}
	return messages, nil
}

// sendEach passes each message to the Sender alone, and returns the positions of those that it accepts.
// It skips those that were accepted earlier. Groups go in parallel, and each stops at its first failure.
func (l *Ledger) sendEach(ctx context.Context, d store.Dispatch, courier Courier) (accepted []int, _ error) {
	groups := map[[3]string][]int{}
	for i, o := range d.Messages {
		if o.Accepted {
			continue
		}
		name := [3]string{o.To, o.Group}
		if o.Group == "" {
			name = [3]string{o.To, o.Key, o.Operation}
		}
		groups[name] = append(groups[name], i)
	}
	errs := make([]error, len(d.Messages))
	var mu sync.Mutex
	var tasks sync.WaitGroup
	for _, group := range groups {
		tasks.Go(func() {
			for _, i := range group {
				o := d.Messages[i]
				one := store.Dispatch{Key: d.Key, Replayed: d.Replayed, Messages: []store.Outgoing{o}}
				errs[i] = courier(ctx, o, func(ctx context.Context) error { return l.send(ctx, one) })
				if errs[i] != nil {
					return
				}
				mu.Lock()
				accepted = append(accepted, i)
				mu.Unlock()
			}
		})
	}
	tasks.Wait()
	return accepted, cmp.Or(errs...)
}

func (l *Ledger) send(ctx context.Context, d store.Dispatch) error {
	return guard.Err(func() error { return l.cfg.Sender.Send(wiretap.Unwatched(ctx), d) })
}

func (l *Ledger) decodeMessage(ctx context.Context, key store.Key, n int, o *store.Outgoing) error {
	switch {
	case l.cfg.Results != nil:
		return l.cfg.Results.DecodeMessage(wiretap.Unwatched(ctx), key, n, o)
	case o.Encoding == "":
		return nil
	}
	return fmt.Errorf("%w: a message is encoded as %q: set Config.Results as its writer did",
		store.ErrSetup, o.Encoding)
}

// AnnounceRelay says which operations a relay serves while it works. relay identifies it. Nil withdraws the relay.
func (l *Ledger) AnnounceRelay(relay any, operations []string) {
	if operations == nil {
		l.relays.Delete(relay)
	} else {
		l.relays.Store(relay, operations)
	}
}

// relayed reports whether a running relay will find the key's unsent messages.
func (l *Ledger) relayed(key store.Key) bool {
	for _, v := range l.relays.Range {
		if operations, _ := v.([]string); slices.Contains(operations, key.Operation) {
			return true
		}
	}
	return false
}

// A Courier stands between a relay and the Sender. It passes one message on by calling send, or answers without that.
// It is called concurrently.
type Courier func(ctx context.Context, o store.Outgoing, send func(context.Context) error) error

// Relay is [Ledger.Dispatch] for a relay. overtaken reports that somebody else has sent the messages, before or
// meanwhile.
func (l *Ledger) Relay(ctx context.Context, rec store.Record, courier Courier) (overtaken bool, err error) {
	if !rec.Undispatched() {
		return true, nil
	}
	if err := l.sendUnsent(ctx, rec, true, courier); err != nil {
		return false, err
	}
	ev := rules.Dispatched{Owner: rec.Lease.Owner}
	w, err := l.apply(ctx, rec, ev)
	if err == nil {
		err = w.Err()
	}
	if err != nil {
		return false, &Error{Op: ev.Name(), Key: rec.Key, Err: err}
	}
	return w.Outcome == outcome.Repeated, nil
}

// A sendError stands for a Sender's error, and is safe to log however it is wrapped.
type sendError struct {
	cause   error
	relayed bool // a running relay will send the messages
}

// Error leaves the Sender's text out, because it may quote a payload or a key.
func (e sendError) Error() string {
	if safe := slog.LogValuer(nil); errors.As(e.cause, &safe) {
		return slog.AnyValue(safe).Resolve().String()
	}
	for _, known := range []error{context.DeadlineExceeded, context.Canceled, store.ErrSetup} {
		if errors.Is(e.cause, known) {
			return "the Sender failed: " + known.Error()
		}
	}
	inner := e.cause
	for errors.Unwrap(inner) != nil {
		inner = errors.Unwrap(inner)
	}
	return fmt.Sprintf("the Sender failed with a %T", inner)
}

// Is hides outcome.ErrNoResult. A sender may get it from a ledger of its own, although these messages are not lost.
func (e sendError) Is(target error) bool {
	if target == sentinel.ErrRelayed {
		return e.relayed
	}
	return target != outcome.ErrNoResult && errors.Is(e.cause, target)
}

func (e sendError) As(target any) bool { return errors.As(e.cause, target) }
