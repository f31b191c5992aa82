package outbox

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// ErrDuplicate means that an earlier transaction has stored the same messages under this key. The work is done.
var ErrDuplicate = errors.New("these messages were already stored")

// Stage stores messages without a handler, as an operation that is completed from the start. It is for stores:
// applications call postgres.SendTx or dynamo.SendTx. swap is [store.Store.Swap] in the application's transaction.
//
// If the key was used within the ledger's window, the error wraps [ErrDuplicate], or [dedupe.ErrKeyReuse] if the
// messages differ. It wraps [dedupe.ErrFailed] if an operator has terminated the key.
func Stage(
	ctx context.Context, ledger *dedupe.Ledger, key dedupe.Key, messages []dedupe.Outgoing,
	swap func(expect store.Expect, next store.Record) (store.Record, error),
) error {
	l := engine.LedgerOf(ledger)
	claim, err := claimFor(l, key, messages)
	if err != nil {
		return err
	}
	now := l.Now()
	var seen store.Record // The first try assumes that the key is new.
	expect := store.AbsentAt(l.Rules().AbsenceTime(now))
	for {
		seen.Key = key
		d := l.Rules().Step(&seen, claim, now)
		switch {
		case d.Outcome == dedupe.OutcomeReplay: // An imported record answers any role.
			return ErrDuplicate
		case d.Outcome == dedupe.OutcomeFailed:
			return engine.FailureOf(seen)
		case d.Next.Role != claim.Role:
			return dedupe.ErrOtherRole
		case d.Outcome != dedupe.OutcomeClaimed:
			return dedupe.ErrKeyReuse
		}
		// The ids must not depend on the fingerprint. It covers the bodies, which may differ after a failover.
		work := *d.Next
		work.Fingerprint = ""
		var res dedupe.Result
		res.Outgoing, err = l.Append(ctx, work, nil, messages...)
		if err != nil {
			return err
		}
		next := l.Rules().Step(d.Next, rules.Complete{Owner: claim.Owner, Result: &res}, now).Next
		next.Revision = rand.Text()
		seen, err = swap(expect, *next)
		if !errors.Is(err, store.ErrConflict) || seen.State == store.StateAbsent {
			return err
		}
		if seen.Lease.Owner == claim.Owner { // The store repeated a call whose answer was lost.
			return nil
		}
		if err := seen.Validate(); err != nil {
			return err
		}
		expect = store.AtRevision(seen.Revision) // An operator may have allowed a retry.
	}
}

// claimFor returns a claim whose fingerprint covers the messages, so that other messages under the key count as reuse.
func claimFor(l *engine.Ledger, key dedupe.Key, messages []dedupe.Outgoing) (rules.Claim, error) {
	if len(messages) == 0 {
		return rules.Claim{}, errors.New("give at least one message")
	}
	content := sha256.New()
	for _, o := range messages { // Attributes are left out, because a retry has another trace.
		fmt.Fprintf(content, "%x %x %x %x\n", o.To, o.Key, o.Group, o.Body)
		if o.Operation != "" {
			fmt.Fprintf(content, "for %x\n", o.Operation)
		}
	}
	req, err := l.Request(key, fmt.Appendf(nil, `{"messages":"%x"}`, content.Sum(nil)))
	return rules.Claim{
		Owner: rand.Text(), Fingerprint: req.Digest, Role: store.RoleAccept, Mode: store.Rerun, Transactional: true,
	}, cmp.Or(l.ValidateKey(key), err)
}

// Flush sends the key's unsent messages now. Call it after committing a transaction with postgres.SendTx.
// It sends only committed messages, so it is safe after a rollback or a COMMIT without an answer.
// It costs one read, one call of the Sender and one write. After an error, a [Relay] sends the messages.
func Flush(ctx context.Context, l *dedupe.Ledger, key dedupe.Key) error {
	ledger := engine.LedgerOf(l)
	rec, err := ledger.Load(ctx, key)
	if err == nil {
		_, err = ledger.Dispatch(ctx, rec, false)
	}
	return err
}
