package oncall

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
)

// A Desk adds to an [operator.Desk] what only the console and the command line need. It is safe for concurrent use.
type Desk struct{ *operator.Desk }

func (d Desk) ledger() *engine.Ledger { return engine.LedgerOf(d.Ledger) }

// ErrNotFound means that there is no such record.
var ErrNotFound = errors.New("nothing is stored under this key: it was never claimed here, or its record has expired")

// Load returns a record, or [ErrNotFound]. It costs one read.
func (d Desk) Load(ctx context.Context, key dedupe.Key) (store.Record, error) {
	rec, err := d.Ledger.Load(ctx, key)
	if err == nil && rec.State == store.StateAbsent {
		err = ErrNotFound
	}
	return rec, err
}

// Announce is [decision.Announce]. Unlike a decision, it needs no reason.
func (d Desk) Announce(ctx context.Context, by operator.Actor, event string, rec store.Record) error {
	if strings.TrimSpace(by.Name) == "" {
		return fmt.Errorf("%w: say who decides", operator.ErrIncomplete)
	}
	return decision.Announce(ctx, d.Trail, by.Name, by.Reason, event, rec)
}

// Waiting returns the attention list, the longest waiting first. Only Key and AttentionAt are set, and the list may lag
// behind recent writes. It reads no records: on DynamoDB it costs 16 index queries. After an error the list is partial.
func (d Desk) Waiting(ctx context.Context, s operator.Scope) ([]store.Record, error) {
	return decision.Listed(ctx, d.ledger(), store.Query{Attention: true}, s.Has)
}

// Unknown is like [Desk.Waiting], for the unknown outcomes alone. On DynamoDB it costs 8 index queries.
func (d Desk) Unknown(ctx context.Context, s operator.Scope) ([]store.Record, error) {
	return decision.Listed(ctx, d.ledger(), store.Query{Attention: true, Unknown: true}, s.Has)
}

// Result reads a stored result. It also unpacks a compressed result if the ledger has no Results setting.
// It writes no audit entry: use [Desk.Announce] for that.
func (d Desk) Result(ctx context.Context, rec store.Record) (dedupe.Result, error) {
	cfg := d.ledger().Config()
	cfg.Results = decision.KeeperOf(d.ledger())
	reader, err := engine.New(d.ledger().Store(), cfg)
	if err != nil {
		return dedupe.Result{}, err
	}
	return reader.Result(ctx, rec)
}

// Unsent is like [Desk.Waiting], for records that have awaited a relay for a minute: see
// [store.Record.AwaitsRelay].
// A broker outage can leave millions, so Unsent stops once it has found 1,000 or read 5,000. It then reports that
// there may be more, even if it has found none: the records that it read may be too young or outside the scope.
func (d Desk) Unsent(ctx context.Context, s operator.Scope) (found []store.Record, more bool, err error) {
	const enough, mostRead = 1000, 5000
	const relayTime = time.Minute // A working relay has sent a record's messages by then.
	due := d.ledger().Now().Add(-relayTime)
	read := 0
	for q := (store.Query{Relay: true, Limit: enough}); ; {
		page, err := d.ledger().List(ctx, q)
		for _, rec := range page.Records {
			if s.Has(rec.Key) && !rec.AttentionAt.After(due) {
				found = append(found, rec)
			}
		}
		read += page.Read
		q.Page = page.Next
		if err != nil || q.Page == "" || len(found) >= enough || read >= mostRead {
			slices.SortStableFunc(found, func(a, b store.Record) int { return a.AttentionAt.Compare(b.AttentionAt) })
			return found, q.Page != "", err
		}
	}
}

var (
	// ErrNoOperation means that a bare key was given without the name of its operation.
	ErrNoOperation = errors.New("the key needs an operation")
	// ErrAmbiguous means that a text names two records: see [Parse].
	ErrAmbiguous = errors.New("this is the key of one operation, and the id or hash of another")
)

// Parse returns everything that text can mean in the scope: a bare key, a whole [dedupe.Key.StoreID], or "hash:" and a
// [dedupe.Key.Hash]. There can be two meanings, because a client may choose a key that looks like an id or a hash.
func Parse(s operator.Scope, text string) (keys []dedupe.Key, hash string) {
	if s.Operation != "" {
		keys = append(keys, dedupe.Key{Tenant: s.Tenant, Operation: s.Operation, ID: text})
	}
	if key, err := store.ParseStoreID(text); err == nil && s.Has(key) {
		keys = append(keys, key)
	}
	if rest, ok := strings.CutPrefix(text, "hash:"); ok {
		hash = rest
	}
	return keys, hash
}

// Find loads the one record that text names in the scope. It costs one read for each meaning, plus the attention list
// for a hash. It never scans, so a hash that is not on that list gives [ErrNotFound].
func (d Desk) Find(ctx context.Context, s operator.Scope, text string) (store.Record, error) {
	keys, hash := Parse(s, text)
	if hash != "" {
		waiting, err := d.Waiting(ctx, s)
		if i := slices.IndexFunc(waiting, func(rec store.Record) bool { return rec.Key.Hash() == hash }); i >= 0 {
			keys = append(keys, waiting[i].Key)
		} else if err != nil {
			return store.Record{}, err
		}
	} else if len(keys) == 0 {
		return store.Record{}, ErrNoOperation
	}
	found, missing := store.Record{}, ErrNotFound
	for _, key := range keys {
		switch rec, err := d.Load(ctx, key); {
		case errors.Is(err, ErrNotFound):
		case err != nil:
			return store.Record{}, err
		case missing == nil:
			return store.Record{}, ErrAmbiguous
		default:
			found, missing = rec, nil
		}
	}
	return found, missing
}

// StateName is the stored name of a state, as words.
func StateName(s store.State) string { return strings.ReplaceAll(s.String(), "_", " ") }

// Status is the name of a record's state, followed by the cause if that says more: "retryable, attempts exhausted".
// docs/glossary.md lists the same names.
func (d Desk) Status(rec store.Record) string {
	if rules.GivenUp(&rec) {
		return StateName(rec.State) + ", given up"
	}
	return StateName(rec.State) + [...]string{
		CauseUnknown:   "",
		CauseAbandoned: ", worker gone",
		CauseHalfDone:  ", half done: redrive it",
		CauseExhausted: ", attempts exhausted",
		CauseRefused:   ", refused for hours",
		CauseUnsent:    ", messages not sent",
		CauseRetryable: ", waiting for its message",
		CauseAsking:    ", reconciler asking",
		CauseRetrying:  ", running again",
		CauseNone:      "",
	}[causeOf(rec, d.ledger().Rules(), d.ledger().Now())]
}

// Recovery names the recovery of a record's last claim, as the user's program does. It returns "" if there was none.
//
// A record stores only what the rules need, so two recoveries can leave the same record. Recovery then names both.
func Recovery(rec store.Record) string {
	// Nobody has claimed an imported key. A producer's record is complete with its first write.
	produced := rec.Role == store.RoleAccept && rec.Transactional && rec.Finished()
	if rec.Imported() || produced {
		return ""
	}
	switch rec.Mode {
	case store.NoRerun:
		return "AtMostOnce"
	case store.RerunUnlessBegun:
		return "LookUp or Void"
	case store.Rerun:
		return recoveryThatReruns(rec)
	}
	return ""
}

// recoveryThatReruns tells the two apart by what only SameKey leaves: the key's expiry, and a handler that needs steps.
// A completion or a person's decision can drop both, and clears FirstAttemptAt. A failure drops only the expiry.
func recoveryThatReruns(rec store.Record) string {
	failedCall := rec.State == store.StateFailed && rec.Handler == store.HandlerCall
	switch {
	case !rec.KeyExpiresAt.IsZero(), rec.Handler == store.HandlerSteps:
		return "SameKey"
	case rec.FirstAttemptAt.IsZero(), failedCall:
		return "AtLeastOnce or SameKey"
	}
	return "AtLeastOnce"
}

// NoEffect is the status of a step in [store.StepNotBegun]. Its request may have been sent, and turned away.
const NoEffect = "tried, no effect"

// A Step is a [store.Mark] as a person sees it.
type Step struct {
	store.Mark

	Status        string // finished, declined, in doubt, running or NoEffect
	Interrupted   bool
	ProviderID    string
	DeclineReason string
	Keys          []string // the keys that the provider may know it by, the newest first
}

// Steps explains the steps of a record, in their order. It leaves out the ids of a completed operation, because an id
// is often the result itself.
func (d Desk) Steps(rec store.Record) []Step {
	steps := d.StepsWithIDs(rec)
	if rec.State == store.StateCompleted {
		for i := range steps {
			steps[i].ProviderID = ""
			steps[i].Text = ""
		}
	}
	return steps
}

// StepsWithIDs is [Desk.Steps] for a person who may see the result.
func (d Desk) StepsWithIDs(rec store.Record) (steps []Step) {
	running := rec.State == store.StateInProgress && d.Advise(rec).Cause != CauseAbandoned
	for _, m := range rec.Marks {
		s := Step{Mark: m, Status: m.State.String(), DeclineReason: m.Text, Keys: rec.DownstreamKeys(m.Step)}
		switch m.State {
		case store.StepNotBegun:
			s.Status = NoEffect
		case store.StepOpen, store.StepInDoubt:
			s.Status = "in doubt"
			s.Interrupted = true
			if running && m.State == store.StepOpen {
				s.Status = "running"
			}
		case store.StepFinished:
			s.ProviderID = m.Text
			s.DeclineReason = ""
			s.Keys = append(s.Keys, earlierKeys(rec, m.Step)...)
		case store.StepDeclined:
			s.Keys = append(s.Keys, earlierKeys(rec, m.Step)...)
		}
		steps = append(steps, s)
	}
	return steps
}

// earlierKeys returns a step's keys from before a person gave the operation new ones. The step may have ended then.
func earlierKeys(rec store.Record, step string) (keys []string) {
	for rec.KeyEpoch > 0 {
		rec.KeyEpoch--
		keys = append(keys, rec.DownstreamKeys(step)...)
	}
	return keys
}

// The names below pass facts on to the console, which must not reach the functions that write without
// an audit entry.

// MaxProviderID is the longest id of a step, in bytes.
const MaxProviderID = rules.MaxStepID

// DeclinedAfterDoubt is [decision.DeclinedAfterDoubt].
func DeclinedAfterDoubt(rec store.Record) bool { return decision.DeclinedAfterDoubt(rec) }

// DoubtIsUnanswered is [decision.DoubtIsUnanswered].
func DoubtIsUnanswered(rec store.Record) bool { return decision.DoubtIsUnanswered(rec) }

// InDoubt is [decision.InDoubt].
func InDoubt(rec store.Record) bool { return decision.InDoubt(rec) }

// Revision is [decision.Revision].
func Revision(rec store.Record) string { return decision.Revision(rec) }
