package engine_test

import (
	"errors"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
)

func correction(body string) rules.Override {
	res := &dedupe.Result{Body: []byte(body)}
	return rules.Override{Action: rules.ActionCorrect, Operator: "ann", Reason: "typo", Result: res}
}

func TestUSR20_ACorrectionNeitherLosesNorRepeatsMessages(t *testing.T) {
	t.Parallel()
	_, l := sealing(t)
	first := completing(t, l, dedupe.Result{Body: []byte("wrong")}, sendingTo(t, "mails"))
	if _, err := decision.Override(t.Context(), l, first, correction("right")); !errors.Is(err, dedupe.ErrRefused) {
		t.Fatalf("with unsent messages: got %v, want a refusal", err)
	}
	rec, err := ledgertest.Engine(l).Dispatch(t.Context(), first, false)
	if err != nil {
		t.Fatal(err)
	}
	if rec, err = decision.Override(t.Context(), l, rec, correction("right")); err != nil {
		t.Fatal(err)
	}
	if res := replayedResult(t, l, claim(t, l, bodyA).Record); string(res.Body) != "right" || rec.Undispatched() {
		t.Errorf("got %q and %d messages, want right and none", res.Body, rec.Outgoing)
	}
	if ledgertest.Engine(l).Rules().Step(&rec, rules.Complete{Owner: first.Owner, Result: first.Result},
		ledgertest.Engine(l).Now()).Write {
		t.Error("a late repeat of the completion undoes the correction")
	}
}

func TestUSR20_HarmfulCorrectionsAreRefused(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		codec  results.Codec
		replay store.Replay
		body   string
	}{
		"loses the seal":     {codec: xor{}, body: "right"},
		"must not be stored": {replay: store.ReplayNever, body: "right"},
		"too large":          {body: "more than ten bytes"},
	} {
		reg := newRegister()
		worker := newLedger(t, reg, dedupe.AtLeastOnce(), dedupe.Config{
			Results: keeper(t, results.Config{Codec: c.codec}),
		})
		rec := completing(t, worker, dedupe.Result{Body: []byte("wrong"), Replay: c.replay})
		other := newLedger(t, reg, dedupe.AtLeastOnce(), dedupe.Config{MaxResult: 10})
		_, err := decision.Override(t.Context(), other, rec, correction(c.body))
		if err == nil || reg.Get(key).Revision != rec.Revision {
			t.Errorf("%s: got %v, want an error and no write", name, err)
		}
	}
}
