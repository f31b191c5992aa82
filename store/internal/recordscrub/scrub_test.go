package recordscrub_test

import (
	"context"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/testdiff"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/internal/recordscrub"
	"github.com/claimonce/claimonce/store/memstore"
)

func TestFailureResultIsRemovable(t *testing.T) {
	t.Parallel()
	if !recordscrub.HasRemovableData(store.Record{State: store.StateFailed, Result: &store.Result{Status: 402}}) {
		t.Error("HasRemovableData = false, want true for a failed record that has a result and never expires")
	}
}

func TestRecordThatNeedsAttentionKeepsItsLabels(t *testing.T) {
	t.Parallel()
	rec := store.Record{State: store.StateTerminated, Labels: map[string]string{"account": "17"}}
	rec.Attention.Reasons = store.AttentionUnknown
	if recordscrub.HasRemovableData(rec) {
		t.Error("HasRemovableData = true, want false because an operator still needs the labels")
	}
}

// lastWrite is a stub store that captures the last record written to it.
type lastWrite struct {
	store.Store

	rec store.Record
}

func (w *lastWrite) CompareAndSwap(
	_ context.Context, _ store.Key, _ store.Precondition, next store.Record,
) (store.Record, error) {
	w.rec = next
	return next, nil
}

func TestLabelsAndIDsAreNotKeptForever(t *testing.T) {
	t.Parallel()
	labels := map[string]string{"customer": "ann"}
	paid := func(id string) []store.Step {
		return []store.Step{{Name: "pay", State: store.StepCompleted, ProviderID: id}}
	}
	archived := &store.Result{Omitted: store.OmittedArchived}
	const completed, failed, terminated = store.StateCompleted, store.StateFailed, store.StateTerminated
	for name, c := range map[string]struct{ rec, want store.Record }{
		"completed": {
			store.Record{State: completed, Labels: labels, Steps: paid("1"), Result: &store.Result{Body: []byte("1")}},
			store.Record{State: completed, Steps: paid(""), Result: archived},
		},
		"only a history": {
			store.Record{State: completed, History: []store.HistoryEntry{{Text: "no card for ann"}}, Result: archived},
			store.Record{State: completed, Result: archived},
		},
		"completed without a result": {
			store.Record{State: completed, Steps: paid("1")},
			store.Record{State: completed, Steps: paid(""), Result: archived},
		},
		"failed": {store.Record{State: failed, Labels: labels}, store.Record{State: failed, Result: archived}},
		"terminated": {
			store.Record{State: terminated, Labels: labels, EndedBy: "bob"},
			store.Record{State: terminated, Result: archived, EndedBy: "bob"},
		},
		"partially completed": {
			store.Record{State: terminated, Labels: labels, Steps: paid("1")},
			store.Record{State: terminated, Steps: paid("1"), Result: archived},
		},
	} {
		s := &lastWrite{}
		done, err := recordscrub.RemoveUnneededData(t.Context(), s, c.rec)
		s.rec.Revision = ""
		if diff := testdiff.Diff(s.rec, c.want); err != nil || !done || diff != "" {
			t.Errorf("%s: got %t and %v, want true and the stripped record %s", name, done, err, diff)
		}
		if recordscrub.HasRemovableData(s.rec) {
			t.Errorf("%s: the stripped record still has removable data", name)
		}
	}
}

func TestUnfinishedOrExpiringRecordsAreNotStripped(t *testing.T) {
	t.Parallel()
	for name, rec := range map[string]store.Record{
		"unknown": {State: store.StateUnknown},
		"unsent":  {State: store.StateCompleted, Outbox: store.Outbox{Count: 1}},
		"expires": {State: store.StateCompleted, ExpiresAt: time.Unix(1, 0)},
	} {
		rec.Labels = map[string]string{"customer": "ann"}
		if recordscrub.HasRemovableData(rec) {
			t.Errorf("%s: HasRemovableData = true, want false", name)
		}
	}
}

func TestOnlyACompletedRecordLosesItsDeclineReasons(t *testing.T) {
	t.Parallel()
	for state, want := range map[store.State]string{store.StateCompleted: "", store.StateTerminated: "no account"} {
		s := memstore.New()
		rec := store.Record{
			Key: store.Key{Operation: "refund", ID: "k"}, Revision: "1", State: state, Result: &store.Result{},
			Steps: []store.Step{{Name: "pay", State: store.StepDeclined, DeclineReason: "no account"}},
		}
		if _, err := s.CompareAndSwap(t.Context(), rec.Key, store.AbsentAt(time.Now()), rec); err != nil {
			t.Fatal(err)
		}
		if done, err := recordscrub.RemoveUnneededData(t.Context(), s, rec); !done || err != nil {
			t.Fatalf("%s: got %v and the error %v, want it stripped", state, done, err)
		}
		if got, err := s.Load(t.Context(), rec.Key); err != nil || got.Steps[0].DeclineReason != want {
			t.Errorf("%s: got %+v and the error %v, want the reason %q", state, got.Steps, err, want)
		}
	}
}
