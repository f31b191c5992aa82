package reconcile

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/store"
)

// A Reconciler knows, or can ask, whether an operation took effect. It is safe for concurrent use.
type Reconciler interface {
	// Voids reports whether Ask makes the provider refuse all of the Question's downstream keys before it answers "not
	// committed" or "failed". New calls it once.
	Voids() bool
	// Ask finds out what happened. It must return soon after ctx ends. After an error, the runner backs off and asks
	// again.
	Ask(ctx context.Context, q Question) (Answer, error)
}

// LookUp is a [Reconciler] that looks for the effect, at the provider or in your own data, and changes nothing. Its
// "not committed" is safe only if [Config].AskAfter is longer than any request can take.
type LookUp func(ctx context.Context, q Question) (Answer, error)

// Voids implements [Reconciler].
func (LookUp) Voids() bool { return false }

// Ask implements [Reconciler].
func (f LookUp) Ask(ctx context.Context, q Question) (Answer, error) { return f(ctx, q) }

// Void is a [Reconciler] that first makes the provider refuse the operation's downstream keys for ever. Then it reports
// whether one of them took effect. Its "not committed" stays true even if a request arrives late.
type Void func(ctx context.Context, q Question) (Answer, error)

// Voids implements [Reconciler].
func (Void) Voids() bool { return true }

// Ask implements [Reconciler].
func (f Void) Ask(ctx context.Context, q Question) (Answer, error) { return f(ctx, q) }

// An Answer is what a [Reconciler] found. The zero Answer says nothing and counts as a fault.
type Answer struct {
	to     store.State
	result *dedupe.Result
	reason string
}

// Committed says that the operation took effect. Duplicates are answered with res.
func Committed(res dedupe.Result) Answer {
	return Answer{to: store.StateCompleted, result: &res}
}

// CommittedJSON is [Committed] with a value as JSON.
func CommittedJSON(v any) Answer { return Committed(engine.JSONResult(v)) }

// CommittedUnseen says that the operation took effect with an unknown result. Duplicates are answered without one.
func CommittedUnseen() Answer { return Answer{to: store.StateCompleted} }

// NotCommitted says that the operation had no effect and will have none. The next delivery runs it again.
func NotCommitted(reason string) Answer {
	return Answer{to: store.StateReleased, reason: reason}
}

// Failed is like [NotCommitted], but the operation must not run again. Only a [Reconciler] that voids may say so.
func Failed(reason string) Answer { return Answer{to: store.StateFailed, reason: reason} }

// StillUnknown says that the provider does not know yet: it is asked again after a back-off.
func StillUnknown(reason string) Answer {
	return Answer{to: store.StateUnknown, reason: reason}
}

// State returns the state that the answer gives the record, or StateAbsent for the zero Answer.
func (a Answer) State() store.State { return a.to }

// Reason returns the reason given with the answer.
func (a Answer) Reason() string { return a.reason }

// A Question is one operation whose outcome the reconciler must find out.
type Question struct {
	// Record as it was taken. Its Key, Fingerprint and Marks say what was to happen.
	Record store.Record

	voids bool
	taken *engine.Case
	steps *stepsAsked // shared by copies
}

// Key returns the operation's key.
func (q Question) Key() dedupe.Key { return q.Record.Key }

// Steps returns the steps that were begun and not undone, in order. It is empty if Begin stored no marks.
func (q Question) Steps() []string { return q.Record.OpenMarks() }

// DownstreamKeys returns every key that the provider may have seen for a step, newest first. A [Void] must void them
// all; the next attempt then gets a new key. It is safe for concurrent use.
//
// A misspelt step name gives keys that no provider knows, which looks like "not committed". So if you call
// DownstreamKeys at all, call it for each of [Question.Steps]. Otherwise "not committed" and "failed" count as "still
// unknown". Mode Rerun has no marks and is not checked.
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
	return fmt.Errorf("the answer says that there was no effect, "+
		"but the keys of the open steps %q were not asked for, only those of %q: "+
		"call DownstreamKeys for each of Question.Steps", open, asked)
}

// stepsAsked are the steps whose keys were asked for.
type stepsAsked struct {
	mu    sync.Mutex
	steps []string
}

func (s *stepsAsked) add(step string) {
	if s == nil { // An application's test made this Question.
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

// Send adds a message that goes out if the answer is "committed", as the handler's own would have: see [outbox.Send].
func (q Question) Send(ctx context.Context, o dedupe.Outgoing) error { return q.taken.Send(ctx, o) }
