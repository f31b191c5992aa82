package rules_test

import (
	"slices"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

func TestEveryPaymentThatNeedsASearchWaitsInFull(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		edit func(*store.Record)
		lag  time.Duration
		want int
	}{
		"unordered":          {func(*store.Record) {}, time.Hour, 63},
		"no lag":             {func(*store.Record) {}, 0, 3},
		"ordered, and old":   {func(r *store.Record) { r.Recovery.QueuedFor = 2 * time.Hour }, time.Hour, 63},
		"protected by a key": {func(r *store.Record) { r.Downstream.KeyExpiresAt = minute(600) }, time.Hour, 3},
	} {
		rec := unknownAtNoon(t)
		c.edit(rec)
		if got := rules.ResendAt(rec, minute(3), c.lag); !got.Equal(minute(c.want)) {
			t.Errorf("%s: got %v, want minute %d", name, got, c.want)
		}
	}
}

func TestSearchesThinOutDuringTheWait(t *testing.T) {
	t.Parallel()
	var got []int
	for at := noon; len(got) < 8; got = append(got, int(at.Sub(noon).Minutes())) {
		at = rules.NextSearchAt(noon, at, time.Hour, rules.Pace(time.Minute))
	}
	if want := []int{2, 4, 8, 16, 28, 40, 52, 64}; !slices.Equal(got, want) {
		t.Errorf("got searches at minutes %v, want %v", got, want)
	}
}

func TestOnlyOneReconcilerRenewsAWait(t *testing.T) {
	t.Parallel()
	held := mustWrite(t, unknownAtNoon(t), rules.Hold{ResendAt: minute(63)}, minute(3))
	renewal := rules.Hold{ResendAt: minute(63), LastSearch: held.Reconcile.SearchedAt}
	renewed := mustWrite(t, held, renewal, minute(5))
	if !rules.AwaitsSearchLag(renewed) || !renewed.Reconcile.Until.Equal(minute(63)) {
		t.Errorf("got %+v, want a wait that still ends at minute 63", renewed.Reconcile)
	}
	if (rules.Rules{}).Apply(renewed, renewal, minute(5)).Write {
		t.Error("a second reconciler renewed the wait too, so both would search")
	}
	burst := rules.Hold{For: time.Minute, LastSearch: renewed.Reconcile.SearchedAt}
	if rules.AwaitsSearchLag(mustWrite(t, renewed, burst, minute(64))) {
		t.Error("a burst's hold looks like a deadline")
	}
}
