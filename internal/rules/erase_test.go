package rules_test

import (
	"encoding/base64"
	"encoding/json"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/testdiff"
	"github.com/claimonce/claimonce/store"
)

const person = "Erika Mustermann"

func erase(rec store.Record) rules.Decision {
	return startState{}.rules().Apply(&rec, byOverride(rules.ActionErase), ago(0))
}

// namingThePerson puts the person's name into every field that an erasure must clear.
func namingThePerson(r *store.Record) {
	r.Labels = map[string]string{"seller": person}
	r.Reason = person
	r.History = []store.HistoryEntry{{Event: rules.HistoryFailed, Text: person}}
	r.Steps = []store.Step{
		{Name: "card", State: store.StepDeclined, DeclineReason: person},
		{Name: "transfer", State: store.StepCompleted, ProviderID: "tr_1"},
	}
	if r.State == store.StateTerminated {
		return
	}
	r.Result = &store.Result{
		Status: 402, ContentType: person, Body: []byte(person), Headers: map[string]string{"Location": person},
	}
}

func sentToThePerson(r *store.Record) {
	r.Outbox = store.Outbox{Count: 1, SentAt: ago(0)}
	r.Result.OutboxMessages = []store.OutboxMessage{{
		To: "mail", Operation: "notify", Key: "m1",
		Group: person, Body: []byte(person), Attributes: map[string]string{"To": person},
	}}
}

// textOf returns the contents of all fields, with the bodies as plain text.
func textOf(t *testing.T, rec *store.Record) string {
	t.Helper()
	text, err := json.Marshal(rec)
	if err != nil {
		t.Fatal(err)
	}
	return strings.ReplaceAll(string(text), base64.StdEncoding.EncodeToString([]byte(person)), person)
}

func TestEraseRemovesTextAndKeepsEverythingElse(t *testing.T) {
	t.Parallel()
	for name, rec := range map[string]store.Record{
		"completed":  with(completed(), namingThePerson, sentToThePerson),
		"expired":    expire(with(completed(), namingThePerson)),
		"failed":     with(failed(), namingThePerson),
		"terminated": with(terminated(), namingThePerson, func(r *store.Record) { r.SuccessRejected = true }),
		"imported":   with(importedAs(store.StateCompleted), namingThePerson),
	} {
		d := erase(rec)
		if text := textOf(t, d.Next); !d.Write || strings.Contains(text, person) {
			t.Errorf("%s: got %s and %s, want a write without the name", name, d.Outcome, text)
		}
		if again := erase(*d.Next); again.Write || again.Outcome != outcome.Repeated {
			t.Errorf("%s: got %s for a second erasure, want no change", name, again.Outcome)
		}
		rest := d.Next.Clone()
		rest.Labels, rest.Reason, rest.Result, rest.Steps[0].DeclineReason = rec.Labels, rec.Reason, rec.Result, person
		rest.History = rec.History
		if diff := testdiff.Diff(rest, rec); diff != "" {
			t.Errorf("%s: the erasure changed other fields %s", name, diff)
		}
	}
}

func TestErasedResultIsOmittedAndKeepsItsAddresses(t *testing.T) {
	t.Parallel()
	rec := with(completed(), namingThePerson, sentToThePerson)
	rec.Result.Blob, rec.Result.BlobDigest = "b1", []byte("digest")
	want := &store.Result{
		Status: 402, Omitted: "erased", Replay: store.ReplayNever, Blob: "b1",
		OutboxMessages: []store.OutboxMessage{{To: "mail", Operation: "notify", Key: "m1"}},
	}
	if diff := testdiff.Diff(erase(rec).Next.Result, want); diff != "" {
		t.Error(diff)
	}
}

func TestEraseKeepsTheMarkOfAnArchivedRecord(t *testing.T) {
	t.Parallel()
	rec := with(completed(), namingThePerson)
	rec.Result = &store.Result{Omitted: store.OmittedArchived}
	if got := erase(rec).Next.Result.Omitted; got != store.OmittedArchived {
		t.Errorf("got %q, want the record to stay archived", got)
	}
}

func TestEraseRejectsWhatIsStillNeeded(t *testing.T) {
	t.Parallel()
	for name, rec := range map[string]store.Record{
		"absent": {Key: key}, "running": running(store.Rerun), "crashed": leaseExpired(store.Rerun),
		"retryable": retryable(), "unknown": unknown(store.NoRerun), "unsent": sending(),
		"terminated but may still pay": with(terminated(), inDoubt),
	} {
		if d := erase(rec); d.Write || d.Err() == nil {
			t.Errorf("%s: got %s, want a rejection", name, d.Outcome)
		}
	}
}

func TestLateReportDoesNotRestoreAnErasedResult(t *testing.T) {
	t.Parallel()
	withoutResult := with(completed(), func(r *store.Record) { r.Result = nil })
	for _, rec := range []store.Record{withoutResult, with(completed(), namingThePerson, sentToThePerson)} {
		late := rules.Complete{Owner: rec.Lease.Owner, Result: with(rec, namingThePerson).Result}
		if d := (startState{}).rules().Apply(erase(rec).Next, late, ago(0)); d.Outcome != outcome.Repeated {
			t.Errorf("got %s, want the report to change nothing", d.Outcome)
		}
	}
}

func TestErasedResultCannotBeCorrected(t *testing.T) {
	t.Parallel()
	correct := byOverride(rules.ActionCorrectResult)
	correct.Result = &store.Result{Body: []byte(person)}
	if d := (startState{}).rules().Apply(erase(completed()).Next, correct, ago(0)); d.Err() == nil {
		t.Errorf("got %s, want a rejection", d.Outcome)
	}
}
