package outage_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/outage"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// controlAt returns a list with one control, which is named after its minute.
func controlAt(n int) []outage.Control {
	return []outage.Control{{Key: store.Key{ID: fmt.Sprint(n)}, At: minute(n)}}
}

// withFailedAt completes a burst whose FailedAt was left out. A real one is never before Last.
func withFailedAt(b outage.Burst) outage.Burst { return b.WithFailedProbe(b.Last, pace) }

func TestNotFoundCountsOnlyOnceTheSearchHasCaughtUp(t *testing.T) {
	t.Parallel()
	type burst = outage.Burst
	const believe, doubt, probe = outage.Believe, outage.Doubt, outage.Probe
	end, probes := minute(10), []time.Time{minute(20), minute(22), minute(24), minute(26), minute(28)}
	for name, c := range map[string]struct {
		burst   burst
		at      int
		want    outage.Verdict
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
	open, cleared := outage.Burst{Last: minute(5)}, outage.Burst{Last: minute(5), Cleared: minute(9)}
	for name, c := range map[string]struct {
		bursts outage.Bursts
		want   string
	}{
		"both fail":                        {outage.Bursts{"fee": open, "pay": open}, "pay"},
		"the other has caught up":          {outage.Bursts{"fee": cleared, "pay": open}, "pay"},
		"its own has caught up":            {outage.Bursts{"fee": open, "pay": cleared}, "pay"},
		"the other's search may still lag": {outage.Bursts{"fee": {Last: minute(-5)}}, "fee"},
		"too few calls reached pay":        {outage.Bursts{"fee": open}, "fee"},
	} {
		if got := c.bursts.StepToJudge(rec, pace); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestOnlyTheProbesOwnRetryClearsABurst(t *testing.T) {
	t.Parallel()
	probe := outage.Control{Key: key, Step: "pay/a", At: minute(20), IsRetry: true}
	b := outage.Burst{Last: minute(10), Retried: []outage.Control{probe}}
	b = b.WithShown(outage.Control{Key: key, Step: "pay/b", At: minute(20)}, pace)
	if !b.IsOpen() || !b.WithOtherPayment(probe, pace).IsOpen() || b.WithShown(probe, pace).IsOpen() {
		t.Errorf("got %+v, want neither the loop's next item nor the probe's first payment to clear it", b)
	}
}

func TestVoidWaitsForAsLongAsTheBurstLasted(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		burst outage.Burst
		until int
	}{
		"a blip":       {outage.Burst{Since: noon, Last: noon}, 2},
		"half an hour": {outage.Burst{Since: noon, Last: minute(30)}, 60},
		"three hours":  {outage.Burst{Since: noon, Last: minute(180)}, 240},
		"one bank":     {outage.Burst{Since: noon, Last: minute(180), Recent: controlAt(50)[0]}, 60},
	} {
		rec := unknownAtNoon(t)
		before, after := c.burst.JudgeVoid(rec, minute(c.until-1), pace), c.burst.JudgeVoid(rec, minute(c.until), pace)
		if before != outage.Doubt || after != outage.Believe {
			t.Errorf("%s: got verdicts %d and %d, want a hold until minute %d", name, before, after, c.until)
		}
	}
}

func TestRetriedPaymentLetsTheOthersProbeFirst(t *testing.T) {
	t.Parallel()
	b, retried := outage.Burst{Since: noon, Last: noon, FailedAt: minute(8)}, unknownAtNoon(t)
	retried.UnknownEffect = store.UnknownEffectOpen
	for at, want := range map[int]outage.Verdict{10: outage.Doubt, 12: outage.Probe} {
		if got, _ := b.Judge(retried, minute(at), pace); got != want {
			t.Errorf("minute %d: got verdict %d, want %d", at, got, want)
		}
	}
}

func TestStepUnderSameKeyIsNeverHeld(t *testing.T) {
	t.Parallel()
	rec := unknownAtNoon(t)
	rec.Downstream.KeyExpiresAt = minute(30)
	if got, _ := (outage.Burst{Last: minute(5)}).Judge(rec, minute(5), pace); got != outage.Believe {
		t.Errorf("got verdict %d, want a retry before the key expires", got)
	}
}

func TestOnlyACompleteOutageProlongsTheWait(t *testing.T) {
	t.Parallel()
	type burst = outage.Burst
	for name, c := range map[string]struct {
		burst   burst
		ordered bool
		want    time.Time
	}{
		"the first call": {burst: burst{Since: noon, Last: minute(90)}, want: minute(150)},
		"a later call":   {burst: burst{Since: minute(-90), Last: minute(90)}, want: minute(153)},
		"ordered":        {burst: burst{Since: noon, Last: minute(90)}, ordered: true, want: minute(150)},
		"a success after its end": {
			burst: burst{Since: noon, Last: minute(90), Recent: controlAt(91)[0]}, want: minute(150),
		},
		"a success before the call": {
			burst: burst{Since: minute(-90), Last: minute(90), During: controlAt(-5)}, want: minute(153),
		},

		"no burst":              {},
		"an earlier burst":      {burst: burst{Since: minute(-9), Last: minute(-2)}},
		"one stalled retry":     {burst: burst{Since: minute(30), Last: minute(30)}},
		"the search caught up":  {burst: burst{Since: noon, Last: minute(90), Cleared: minute(95)}},
		"some calls succeed":    {burst: burst{Since: noon, Last: minute(90), During: controlAt(5)}},
		"another bank succeeds": {burst: burst{Since: noon, Last: minute(90), Recent: controlAt(80)[0]}},
	} {
		rec := unknownAtNoon(t)
		if c.ordered {
			rec.Recovery.QueuedFor = time.Millisecond
		}
		if got := c.burst.ResendAfterOutage(rec, time.Hour); !got.Equal(c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestBurstIsJudgedAgainSoonAfterTheWait(t *testing.T) {
	t.Parallel()
	if got := (outage.Burst{Last: noon}).HoldTime(minute(63), time.Hour, pace); got != time.Minute {
		t.Errorf("got a hold of %v, want a minute", got)
	}
}

func TestBurstHoldsADeclineOnlyWhileEvidenceCanCome(t *testing.T) {
	t.Parallel()
	type burst = outage.Burst
	for name, c := range map[string]struct {
		burst burst
		want  outage.Verdict
	}{
		"the search misses a success": {burst{Last: minute(10), Retried: controlAt(80)}, outage.Doubt},
		"calls are failing":           {burst{Last: minute(139)}, outage.Doubt},
		"another payment is probing":  {burst{Last: minute(10), Probes: []time.Time{minute(139)}}, outage.Doubt},
		"every probe was declined":    {burst{Last: minute(10), Probes: []time.Time{minute(70)}}, outage.Believe},
	} {
		if got, _ := withFailedAt(c.burst).Judge(unconfirmedDecline(t), minute(140), pace); got != c.want {
			t.Errorf("%s: got verdict %d, want %d", name, got, c.want)
		}
	}
}

func TestDeclinedProbeIsNotAFailedProbe(t *testing.T) {
	t.Parallel()
	claimed := retryAfterEmptyLookup(t)
	for ended, wantFailure := range map[*store.Record]bool{
		unconfirmedDecline(t): false,
		mustWrite(t, claimed, minute(70), rules.ReleaseClaim{Owner: "retry"}): true,
	} {
		counters := outage.BurstCounters{key.Operation: {Burst: outage.Burst{Since: noon, Last: noon, FailedAt: noon}}}
		counters.Count(outage.Attempt{Claimed: claimed, Ended: ended}, minute(70), pace)
		if b := counters.Of(key.Operation).Burst; b.FailedAt.After(noon) != wantFailure {
			t.Errorf("got the burst %+v, want a new failure: %v", b, wantFailure)
		}
	}
}
