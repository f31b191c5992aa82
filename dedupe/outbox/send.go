package outbox

import (
	"cmp"
	"context"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/store"
)

// Send adds a message that goes out if the handler succeeds. It calls no broker, and is safe for concurrent use.
// Call it before the effect if you can: if the message is refused, nothing has happened yet.
// After the handler has returned, Send returns an error.
//
// An operation can send 10 messages. As stored, their bodies, attributes and names may have 96 KiB in all.
func Send(ctx context.Context, op *dedupe.Operation, o dedupe.Outgoing) (err error) {
	late := (*engine.Operation)(op).Amend(func(rec store.Record, res *dedupe.Result) {
		res.Outgoing, err = (*engine.Operation)(op).Ledger().Append(ctx, rec, res.Outgoing, o)
	})
	if err = cmp.Or(late, err); err != nil {
		return &engine.Error{Op: "send", Key: op.Key(), Err: err}
	}
	return nil
}
