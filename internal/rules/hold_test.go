package rules_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

const pace = rules.Pace(time.Minute)

func minute(n int) time.Time { return in(time.Duration(n) * time.Minute) }

// controlAt returns a list with one control, which is named after its minute.
func controlAt(n int) []rules.Control {
	return []rules.Control{{Key: store.Key{ID: fmt.Sprint(n)}, At: minute(n)}}
}

// withFailedAt completes a burst whose FailedAt was left out. A real one is never before Last.
func withFailedAt(b rules.Burst) rules.Burst { return b.WithFailedProbe(b.Last, pace) }

// unknownAtNoon returns a record whose first call ended with an unknown outcome at noon.
func unknownAtNoon(t *testing.T) *store.Record {
	t.Helper()
	return mustWrite(t, callUnderLookup(t), rules.ReleaseClaim{Owner: "own"}, noon)
}

func TestNotFoundCountsOnlyOnceTheSearchHasCaughtUp(t *testing.T) {
	t.Parallel()
	type burst = rules.Burst
	const believe, doubt, probe = rules.Believe, rules.Doubt, rules.Probe
	end, probes := minute(10), []time.Time{minute(20), minute(22), minute(24), minute(26), minute(28)}
	for name, c := range map[string]struct {
		burst   burst
		at      int
		want    rules.Verdict
		control string // the first control to search for
	}{
		"no burst":         {burst{}, 40, believe, ""},
		"an earlier burst": {burst{Last: minute(-2)}, 40, believe, ""},
		"still failing":    {burst{Last: minute(39), Shown: minute(30)}, 40, doubt, ""},

		"the backlog comes first": {burst{Last: end, During: controlAt(9), After: controlAt(11)}, 40, doubt, "9"},
		"then a later success": {
			burst{Last: end, During: controlAt(9), ShownDuring: minute(9), After: controlAt(11)}, 40, doubt, "11",
		},
		"then a probe":      {burst{Last: end, After: controlAt(11), Shown: minute(11)}, 40, probe, ""},
		"then its retry":    {burst{Last: end, Shown: minute(11), Retried: controlAt(39)}, 40, doubt, "39"},
		"then all the rest": {burst{Last: end, Cleared: minute(39)}, 40, believe, ""},

		"nothing succeeds":            {burst{Last: end}, 40, probe, ""},
		"just probed":                 {burst{Last: end, Probes: []time.Time{minute(39)}}, 40, doubt, ""},
		"a probe has just failed":     {burst{Last: end, FailedAt: minute(39)}, 40, doubt, ""},
		"nobody retries":              {burst{Last: end, Shown: minute(11), Probes: probes}, 37, doubt, ""},
		"nobody retries for an hour":  {burst{Last: end, Shown: minute(11), Probes: probes}, 70, believe, ""},
		"nobody retries or calls":     {burst{Last: end, Probes: probes}, 40, probe, ""},
		"failing again":               {burst{Last: minute(40), Retried: controlAt(39)}, 40, doubt, "39"},
		"cleared before that":         {burst{Last: minute(40), Cleared: minute(30)}, 40, believe, ""},
		"one bank fails for hours":    {burst{Last: minute(71), Recent: controlAt(55)[0]}, 71, doubt, "55"},
		"and the others are shown":    {burst{Last: minute(71), Shown: minute(55)}, 71, believe, ""},
		"but maxLatency comes on top": {burst{Last: minute(61), Shown: minute(55)}, 61, doubt, ""},

		"a later success stays invisible": {burst{Last: end, After: controlAt(11)}, 600, doubt, "11"},
		"even after five declined probes": {burst{Last: end, After: controlAt(11), Declined: probes}, 40, doubt, "11"},
		"the probe stays invisible": {
			burst{Last: end, Shown: minute(11), Retried: controlAt(20)}, 600, doubt, "20",
		},
		"a later success comes before the probe": {
			burst{Last: end, After: controlAt(21), Retried: controlAt(20)}, 40, doubt, "21",
		},
		"an earlier burst's search still lags": {burst{Last: minute(-9), After: controlAt(-8)}, 40, doubt, "-8"},
		"the backlog stays invisible": {
			burst{Last: end, Shown: minute(11), During: slices.Concat(controlAt(7), controlAt(8), controlAt(9))},
			600, doubt, "7",
		},
		"only one of its controls does": {burst{Last: end, Shown: minute(11), During: controlAt(9)}, 71, believe, ""},
	} {
		got, controls := withFailedAt(c.burst).Judge(unknownAtNoon(t), minute(c.at), pace)
		var control string
		if len(controls) > 0 {
			control = controls[0].Key.ID
		}
		if got != c.want || control != c.control {
			t.Errorf("%s: got verdict %d and control %q, want %d and %q", name, got, control, c.want, c.control)
		}
	}
}

func TestEachStepIsJudgedByItsOwnBurstBeforeAnothers(t *testing.T) {
	t.Parallel()
	rec := unknownAtNoon(t)
	rec.Steps[0].Name = "pay/1"
	open, cleared := rules.Burst{Last: minute(5)}, rules.Burst{Last: minute(5), Cleared: minute(9)}
	for name, c := range map[string]struct {
		bursts rules.Bursts
		want   string
	}{
		"both fail":                        {rules.Bursts{"fee": open, "pay": open}, "pay"},
		"the other has caught up":          {rules.Bursts{"fee": cleared, "pay": open}, "pay"},
		"its own has caught up":            {rules.Bursts{"fee": open, "pay": cleared}, "pay"},
		"the other's search may still lag": {rules.Bursts{"fee": {Last: minute(-5)}}, "fee"},
		"too few calls reached pay":        {rules.Bursts{"fee": open}, "fee"},
	} {
		if got := c.bursts.StepToJudge(rec, pace); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestOnlyTheProbesOwnRetryClearsABurst(t *testing.T) {
	t.Parallel()
	probe := rules.Control{Key: key, Step: "pay/a", At: minute(20), IsRetry: true}
	b := rules.Burst{Last: minute(10), Retried: []rules.Control{probe}}
	b = b.WithShown(rules.Control{Key: key, Step: "pay/b", At: minute(20)}, pace)
	if !b.IsOpen() || !b.WithOtherPayment(probe, pace).IsOpen() || b.WithShown(probe, pace).IsOpen() {
		t.Errorf("got %+v, want neither the loop's next item nor the probe's first payment to clear it", b)
	}
}

func TestVoidWaitsForAsLongAsTheBurstLasted(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		burst rules.Burst
		until int
	}{
		"a blip":       {rules.Burst{Since: noon, Last: noon}, 2},
		"half an hour": {rules.Burst{Since: noon, Last: minute(30)}, 60},
		"three hours":  {rules.Burst{Since: noon, Last: minute(180)}, 240},
		"one bank":     {rules.Burst{Since: noon, Last: minute(180), Recent: controlAt(50)[0]}, 60},
	} {
		rec := unknownAtNoon(t)
		before, after := c.burst.JudgeVoid(rec, minute(c.until-1), pace), c.burst.JudgeVoid(rec, minute(c.until), pace)
		if before != rules.Doubt || after != rules.Believe {
			t.Errorf("%s: got verdicts %d and %d, want a hold until minute %d", name, before, after, c.until)
		}
	}
}

func TestRetriedPaymentLetsTheOthersProbeFirst(t *testing.T) {
	t.Parallel()
	b, retried := rules.Burst{Since: noon, Last: noon, FailedAt: minute(8)}, new(with(*unknownAtNoon(t), inDoubt))
	for at, want := range map[int]rules.Verdict{10: rules.Doubt, 12: rules.Probe} {
		if got, _ := b.Judge(retried, minute(at), pace); got != want {
			t.Errorf("minute %d: got verdict %d, want %d", at, got, want)
		}
	}
}

func TestStepUnderSameKeyIsNeverHeld(t *testing.T) {
	t.Parallel()
	rec := unknownAtNoon(t)
	rec.Downstream.KeyExpiresAt = minute(30)
	if got, _ := (rules.Burst{Last: minute(5)}).Judge(rec, minute(5), pace); got != rules.Believe {
		t.Errorf("got verdict %d, want a retry before the key expires", got)
	}
}

func TestHoldIsALeaseThatAnyReconcilerOrOperatorCanEnd(t *testing.T) {
	t.Parallel()
	r, at := startState{}.rules(), minute(20)
	leased := mustWrite(t, unknownAtNoon(t), rules.BeginReconcile{Token: "A", Lease: time.Minute}, at)
	if d := r.Apply(leased, rules.Hold{For: time.Minute}, at); d.Outcome != outcome.NotAllowed {
		t.Errorf("got %s, want another reconciler's lookup to be left alone", d.Outcome)
	}
	held := mustWrite(t, leased, rules.Hold{Token: "A", For: 5 * time.Minute}, at)
	if want := (store.ReconcileLease{Owner: "hold", Until: minute(25)}); held.Reconcile != want || !rules.IsHeld(held) {
		t.Errorf("got %+v, want %+v", held.Reconcile, want)
	}
	if d := r.Apply(held, rules.Resolve{Token: "A", To: store.StateRetryable}, at); d.Write {
		t.Error("the lookup that was held could still allow a retry")
	}
	for _, ev := range []rules.Event{rules.BeginReconcile{Token: "B"}, operatorSays(store.StateRetryable)} {
		if rules.IsHeld(mustWrite(t, held, ev, at)) {
			t.Errorf("the record is still held after %s", ev.Name())
		}
	}
}

func TestPaceShrinksOnlyIfLeaseAndMaxLatencyAreBothShort(t *testing.T) {
	t.Parallel()
	for settings, want := range map[[2]time.Duration]time.Duration{
		{time.Minute, 100 * time.Millisecond}: time.Minute,
		{3 * time.Second, 2 * time.Minute}:    time.Minute,
		{10 * time.Second, 5 * time.Second}:   time.Minute,
		{3 * time.Second, 3 * time.Second}:    300 * time.Millisecond,
	} {
		if got := rules.PaceOf(settings[0], settings[1]).Minutes(1).Round(time.Millisecond); got != want {
			t.Errorf("%v: got %v, want %v", settings, got, want)
		}
	}
}
