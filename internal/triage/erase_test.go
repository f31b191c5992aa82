package triage_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/tablescan"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
)

func sellerFilter(seller string) triage.EraseFilter {
	return triage.EraseFilter{Labels: map[string]string{"seller": seller}}
}

func (b fixture) setSeller(seller string, ids ...string) {
	for _, id := range ids {
		b.edit(id, func(rec *store.Record) { rec.Labels = sellerFilter(seller).Labels })
	}
}

func (b fixture) wantErased(plan []triage.EraseItem, filter triage.EraseFilter, want string) {
	b.t.Helper()
	err := b.Erase(b.t.Context(), plan, filter, ann, triage.RateAndProgressOptions{})
	got := map[string]triage.EraseStatus{}
	for _, item := range plan {
		got[item.Key.ID] = item.Status
	}
	if err != nil || fmt.Sprint(got) != "map["+want+"]" {
		b.t.Errorf("got %v, %v, want %s", got, err, want)
	}
}

func TestEraseSkipsRecordsThatChangedSinceThePreview(t *testing.T) {
	withFixture(t, func(t *testing.T, b fixture) {
		b.decline("same", "retried", "reused", "other")
		b.setSeller("erika", "same", "retried", "reused")
		filter := sellerFilter("erika")
		plan := must(b.PlanErase(t.Context(), filter, tablescan.Options{}))
		b.force("retried", triage.ActionAllowRetry)
		b.setSeller("max", "reused")
		b.wantErased(plan, filter, "retried:skipped reused:skipped same:erased")
		b.wantAudited("same", "erase", store.StateFailed)
		if b.load("retried").Labels == nil || b.load("reused").Labels == nil {
			t.Error("a skipped record has lost its labels")
		}
	})
}

func TestExpiredRecordIsErasedAndStaysExpired(t *testing.T) {
	withFixture(t, func(t *testing.T, b fixture) {
		b.pay("old")
		time.Sleep(30 * 24 * time.Hour)
		plan := must(b.PlanEraseKeys(t.Context(), []dedupe.Key{job("old")}, triage.RateAndProgressOptions{}))
		b.wantErased(plan, triage.EraseFilter{}, "old:erased")
		if got := b.load("old").State; got != store.StateAbsent {
			t.Errorf("got %s, want the record to stay expired", got)
		}
		if got := history(t.Context(), b.Client, job("old"))[1]; got.From != got.To {
			t.Errorf("got an audit entry from %s to %s, want no change of state", got.From, got.To)
		}
	})
}

func TestUnreadableRecordDoesNotBlockAnErasure(t *testing.T) {
	withFixture(t, func(t *testing.T, b fixture) {
		b.pay("good")
		b.Dedupe = must(dedupe.NewClient(corruptStore{b.store}, dedupe.Config{}))
		keys := []dedupe.Key{job("bad"), job("good"), job("missing")}
		plan := must(b.PlanEraseKeys(t.Context(), keys, triage.RateAndProgressOptions{}))
		b.wantErased(plan, triage.EraseFilter{}, "bad:skipped good:erased missing:skipped")
	})
}

func TestReasonForAnErasureMustNotQuoteTheLabel(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		seller, reason string
		refused        bool
	}{
		{"Erika Mustermann", "asked by erika  mustermann.", true},
		{"s-42", "erase seller=s-42", true},
		{"47", "ticket 4711", false},
		{"-", "ticket 4711", false},
	} {
		err := sellerFilter(c.seller).CheckActor(triage.Actor{Name: "ann", Reason: c.reason})
		if errors.Is(err, triage.ErrIncompleteDecision) != c.refused {
			t.Errorf("%q: got %v, want refused = %t", c.reason, err, c.refused)
		}
	}
}
