package rules_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// A story applies events to one record, a minute apart, and keeps its history as the engine does.
type story struct {
	t     *testing.T
	rules rules.Rules
	rec   store.Record
	now   time.Time
	claim rules.Claim
}

func newStory(t *testing.T, mode store.RecoveryMode) *story {
	t.Helper()
	return &story{
		t: t, rec: store.Record{Key: key}, now: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC),
		rules: rules.Rules{Window: window, Lease: 90 * time.Second, MaxAttempts: 100, AttentionAfter: time.Hour},
		claim: rules.Claim{Owner: "own", Fingerprint: "f", Mode: mode, HandlerKind: store.HandlerCall},
	}
}

func (s *story) apply(events ...rules.Event) {
	s.t.Helper()
	for _, ev := range events {
		d := s.rules.Apply(&s.rec, ev, s.now)
		if !d.Write {
			s.t.Fatalf("%s: got %v (%s), want a write", ev.Name(), d.Outcome, d.RejectReason)
		}
		rules.NoteHistory(&s.rec, ev, d, s.now, strings.ToUpper)
		s.rec = *d.Next
		s.now = s.now.Add(time.Minute)
	}
}

// want checks the history. An entry shows as its event, the minute of its attempt, and its other details.
func (s *story) want(want string) {
	s.t.Helper()
	var got []string
	for _, e := range s.rec.History {
		text := e.Event
		if !e.AttemptAt.IsZero() {
			text += fmt.Sprint("@", e.AttemptAt.Minute())
		}
		if e.OrEarlier {
			text += " or earlier"
		}
		if e.Omitted > 0 {
			text = fmt.Sprintf("(%d) %s", e.Omitted, text)
		}
		got = append(got, strings.Join(strings.Fields(text+" "+e.Operator+" "+e.Text), " "))
	}
	if got := strings.Join(got, "; "); got != want {
		s.t.Errorf("got %s\nwant %s", got, want)
	}
}

func releaseFor(cause rules.ReleaseCause, reason string) rules.ReleaseClaim {
	return rules.ReleaseClaim{Owner: "own", Cause: cause, Reason: reason}
}

func paidStep() rules.Complete {
	step := store.Step{Name: key.Operation, State: store.StepCompleted, ProviderID: "p"}
	return rules.Complete{Owner: "own", StepOutcomes: []store.Step{step}}
}

func TestHistoryStaysNilIfNoAttemptFails(t *testing.T) {
	t.Parallel()
	s := newStory(t, store.RerunUnlessStarted)
	s.apply(s.claim, rules.RenewLease{Owner: "own"}, paidStep())
	if s.rec.History != nil {
		t.Errorf("got %+v, want nil", s.rec.History)
	}
}

func TestHistoryDoesNotCreditARetryThatTheProviderMayHaveDeduplicated(t *testing.T) {
	t.Parallel()
	for cause, want := range map[rules.ReleaseCause]string{
		rules.CausePlainError:   "outcome_unknown@0 LOST; finished@2 or earlier",
		rules.CauseNotCommitted: "attempt_failed@0 LOST; finished@2",
	} {
		s := newStory(t, store.Rerun)
		s.claim.HandlerKind = store.HandlerPlain
		s.rules.DownstreamKeyTTL = 24 * time.Hour
		s.apply(s.claim, releaseFor(cause, "lost"), s.claim, rules.Complete{Owner: "own"})
		s.want(want)
	}
}

func TestHistoryKeepsTheHostOfABlockedRequest(t *testing.T) {
	t.Parallel()
	s := newStory(t, store.Rerun)
	s.claim.HandlerKind = store.HandlerPlain
	failed, lost := releaseFor(rules.CauseNotCommitted, "refused"), releaseFor(rules.CausePlainError, "lost")
	blocked := lost
	blocked.BlockedHost = "books.test"
	s.apply(s.claim, failed, s.claim, blocked)
	for range 10 {
		down := failed
		down.Unavailable = true
		s.apply(s.claim, down, s.claim, lost)
	}
	s.apply(s.claim, rules.Complete{Owner: "own", Result: &store.Result{Replay: store.ReplayNever}})
	if got := s.rec.History[1]; got.Event != rules.HistoryBlocked || got.Text != "books.test" {
		t.Errorf("got %+v, want the blocked host, unredacted, as the second entry", s.rec.History)
	}
}

func TestHistoryShowsACrashAHoldAndEachLookup(t *testing.T) {
	t.Parallel()
	s := newStory(t, store.RerunUnlessStarted)
	s.apply(s.claim)
	s.now = s.now.Add(time.Minute)
	lookup := func(token string) rules.Event { return rules.BeginReconcile{Token: token, Lease: time.Second} }
	hold := rules.Hold{Token: "b", For: time.Second}
	s.apply(lookup("a"), lookup("b"), hold, hold, lookup("c"), rules.Resolve{Token: "c", To: store.StateRetryable},
		s.claim, rules.MarkUnknown{Owner: "own", Reason: "502"},
		lookup("d"), rules.Resolve{Token: "d", To: store.StateCompleted, ProviderID: "p"})
	s.want("lease_expired@0; lookup_failed; held; lookup_not_found; outcome_unknown@8 502; lookup_found@8 or earlier")
}

func TestHistoryShowsWhyRetriesStopped(t *testing.T) {
	t.Parallel()
	s := newStory(t, store.Rerun)
	s.claim.HandlerKind = store.HandlerPlain
	s.rules.MaxAttempts = 1
	s.apply(s.claim, releaseFor(rules.CausePlainError, "502"))
	s.claim.Mode = store.NoRerun
	s.apply(s.claim)
	s.rec.History[2].Text, _, _ = strings.Cut(s.rec.History[2].Text, ":")
	s.apply(rules.Resolve{To: store.StateTerminated, Operator: "ann", Reason: "not needed"})
	s.want("attempt_failed@0 502; exhausted; retry_refused unprotected_attempt; terminated ann not needed")
}

func TestFullHistoryKeepsTheFirstEntryAndTheLatestOnes(t *testing.T) {
	t.Parallel()
	s := newStory(t, store.Rerun)
	s.claim.HandlerKind = store.HandlerPlain
	for i := range 10 {
		failure := releaseFor(rules.CauseNotCommitted, "")
		failure.Unavailable = i%2 == 1
		s.apply(s.claim, failure)
	}
	s.want("attempt_failed@0; (2) provider_unavailable@6; attempt_failed@8; provider_unavailable@10; " +
		"attempt_failed@12; provider_unavailable@14; attempt_failed@16; provider_unavailable@18")
}

func TestOutageDoesNotPushDecisionsOutOfTheHistory(t *testing.T) {
	t.Parallel()
	s := newStory(t, store.Rerun)
	s.claim.HandlerKind = store.HandlerPlain
	retry := rules.OperatorOverride{Action: rules.ActionAllowRetry, Operator: "ann"}
	s.apply(s.claim, rules.FailPermanently{Owner: "own"}, retry, retry, retry)
	for range 20 {
		s.apply(s.claim, releaseFor(rules.CauseNotCommitted, ""))
	}
	s.want("attempt_failed@0; retry_allowed ann; retry_allowed ann; retry_allowed ann; " +
		"attempt_failed@5; (18) attempt_failed@43")
}

func TestHistoryOfASecretResultKeepsNoErrors(t *testing.T) {
	t.Parallel()
	s := newStory(t, store.Rerun)
	s.claim.HandlerKind = store.HandlerPlain
	s.apply(s.claim, releaseFor(rules.CauseNotCommitted, "cannot mail the token 1234"),
		s.claim, rules.Complete{Owner: "own", Result: &store.Result{Replay: store.ReplayNever}})
	s.want("attempt_failed@0; finished@2")
}

func TestHistoryDoesNotCreditAStepToTheAttemptThatOnlyFinished(t *testing.T) {
	t.Parallel()
	s := newStory(t, store.RerunUnlessStarted)
	s.claim.HandlerKind = store.HandlerSteps
	failure := releaseFor(rules.CausePlainError, "the ledger is down")
	failure.StepOutcomes = paidStep().StepOutcomes
	s.apply(s.claim, rules.StartStep{Owner: "own", Step: key.Operation}, failure, s.claim, rules.Complete{Owner: "own"})
	s.want("attempt_failed@0 THE LEDGER IS DOWN; finished@3")
}
