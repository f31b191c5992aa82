package reconcile

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/claimonce/claimonce/dedupe"
)

// A Reconciler knows, or can ask, whether an operation took effect. It is safe for concurrent use.
type Reconciler interface {
	// Voids declares that an answer other than "committed" or "still unknown" is given only after the provider has promised never to
	// execute any of the Question's downstream keys. It is called once, by New.
	Voids() bool
	// Ask is called with a record that nobody else asks about. It must return soon after ctx ends. An error means that nobody knows yet:
	// it is asked again after a back-off.
	Ask(ctx context.Context, q Question) (Answer, error)
}

// LookUp is a [Reconciler] that looks whether the effect is there, at the provider or among the application's own business records, and
// changes nothing. Its answer "not committed" is safe only as far as the settle time is longer than any request can take.
type LookUp func(ctx context.Context, q Question) (Answer, error)

// Voids implements [Reconciler].
func (LookUp) Voids() bool { return false }

// Ask implements [Reconciler].
func (f LookUp) Ask(ctx context.Context, q Question) (Answer, error) { return f(ctx, q) }

// Void is a [Reconciler] that first makes the provider refuse the operation's downstream keys for ever, and then says whether one of
// them had taken effect. Its answer "not committed" stays true whatever comes late.
type Void func(ctx context.Context, q Question) (Answer, error)

// Voids implements [Reconciler].
func (Void) Voids() bool { return true }

// Ask implements [Reconciler].
func (f Void) Ask(ctx context.Context, q Question) (Answer, error) { return f(ctx, q) }

// An Answer is what a [Reconciler] found. The zero Answer says nothing and counts as a fault.
type Answer struct {
	to     dedupe.State
	result *dedupe.Result
	reason string
}

// Committed says that the operation took effect, with what duplicates are answered with.
func Committed(res dedupe.Result) Answer {
	return Answer{to: dedupe.StateCompleted, result: &res}
}

// CommittedJSON is [Committed] with a value as JSON.
func CommittedJSON(v any) Answer { return Committed(dedupe.JSONResult(v)) }

// CommittedUnseen says that the operation took effect, but not with what: duplicates are answered without a result.
func CommittedUnseen() Answer { return Answer{to: dedupe.StateCompleted} }

// NotCommitted says that it had no effect and will have none: it is released, and the next delivery of its message runs it.
func NotCommitted(reason string) Answer {
	return Answer{to: dedupe.StateReleased, reason: reason}
}

// Failed says that it had no effect and never will, and must not run again. Only a [Reconciler] that voids may say so.
func Failed(reason string) Answer { return Answer{to: dedupe.StateFailed, reason: reason} }

// StillUnknown says that the provider does not know yet: it is asked again after a back-off.
func StillUnknown(reason string) Answer {
	return Answer{to: dedupe.StateUnknown, reason: reason}
}

// State is what the answer makes of the record: completed, released, failed, or still unknown; absent for the zero Answer.
func (a Answer) State() dedupe.State { return a.to }

// Reason is what was given with it.
func (a Answer) Reason() string { return a.reason }

// A Question is one operation whose outcome is to be found out.
type Question struct {
	// Record as it was taken. Its Key, Fingerprint and Marks say what was to happen.
	Record dedupe.Record

	voids bool
	kase  *Case
	steps *stepsAsked // shared by copies
}

// Key is the operation's.
func (q Question) Key() dedupe.Key { return q.Record.Key }

// Steps are the effects that were begun and not declared undone, in their order; empty for handlers that keep no marks.
func (q Question) Steps() []string { return q.Record.OpenMarks() }

// DownstreamKeys are all keys under which the provider may have been asked for a step so far, the newest first. A [Void] voids
// every one of them; the next attempt has a key that is not among them.
//
// It takes any name, since handlers may keep no marks, but a misspelt one gives keys that no provider knows. So an answer that the operation
// had no effect is refused, and told as still unknown, if keys of some step were asked for, but not those of each step in Steps. That holds for
// all records but those of mode Rerun, and not for a question that asked for no keys at all. It is safe for concurrent use.
func (q Question) DownstreamKeys(step string) []string {
	q.steps.add(step)
	keys := q.Record.DownstreamKeys(step)
	if q.voids { // the take has raised the generation for the next attempt
		return keys[1:]
	}
	return keys
}

// unasked is an error if the keys of some open step were not asked for, although others were.
func (q Question) unasked() error {
	asked := q.steps.all()
	if len(asked) == 0 || q.Record.Mode == dedupe.Rerun {
		return nil
	}
	open := slices.DeleteFunc(q.Steps(), func(step string) bool { return slices.Contains(asked, step) })
	if len(open) == 0 {
		return nil
	}
	return fmt.Errorf("the answer says that there was no effect, but the keys of the open steps %q were not asked for, only those of %q: "+
		"call DownstreamKeys for each of Question.Steps", open, asked)
}

// stepsAsked are the steps whose keys were asked for.
type stepsAsked struct {
	mu    sync.Mutex
	steps []string
}

func (s *stepsAsked) add(step string) {
	if s == nil { // a Question that an application's test has made
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Contains(s.steps, step) {
		s.steps = append(s.steps, step)
	}
}

func (s *stepsAsked) all() []string {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.steps)
}

// Send gives a message that goes out if the answer is "committed", as the handler's own would have: see [outbox.Send].
func (q Question) Send(ctx context.Context, o dedupe.Outgoing) error { return q.kase.Send(ctx, o) }
