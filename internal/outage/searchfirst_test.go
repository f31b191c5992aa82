package outage_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/outage"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

// plan plays a script of attempts, and returns the plan for the next call.
func (p *countedProcess) plan(script string) outage.SendPlan {
	p.play(script)
	return p.counters.Of("pay").PlanSend(p.now, pace)
}

func (p *countedProcess) searched(plan outage.SendPlan, failed bool) (withhold bool) {
	return p.counters.Of("pay").Searched(plan, failed, p.now, pace)
}

func TestStepSearchesFirstAfterTwoUnknownOutcomesInARow(t *testing.T) {
	t.Parallel()
	for script, want := range map[string]outage.SendPlan{
		"....":       outage.SendAtOnce,
		"x":          outage.SendAtOnce,
		"xx":         outage.SendIfSearch,
		"xxxxxuuu":   outage.SendIfSearch,
		"x.x":        outage.SendAtOnce,
		"xxxxx.":     outage.SendAtOnce,
		"xxxxxd":     outage.SendAtOnce, // A decline is an answer too.
		"xsssssssss": outage.SendAtOnce, // One payment that always fails is no outage.
		"fffff":      outage.SendAtOnce, // Another step may use another provider.
	} {
		basetest.WantEqual(t, script, new(countedProcess).plan(script), want)
	}
}

func TestWithheldPaymentsCountTowardABurst(t *testing.T) {
	t.Parallel()
	for isWithheld, want := range map[bool]bool{true: true, false: false} {
		p := new(countedProcess)
		p.play("xx")
		for range 3 {
			p.searched(p.plan(""), isWithheld)
			p.play("u")
		}
		basetest.WantEqual(t, "a burst", p.play("").IsOpen(), want)
	}
}

func TestOnePaymentAMinuteIsSentWithoutASearch(t *testing.T) {
	t.Parallel()
	p, sent := new(countedProcess), 0
	p.play("xxxxx")
	for range 600 {
		if plan := p.plan("u"); plan == outage.SendAtOnce || !p.searched(plan, true) {
			sent++
		}
	}
	basetest.WantEqual(t, "payments in ten minutes", sent, 10)
}

func TestRuleIsSuspendedOnlyIfTheSearchStillFailsOncePaymentsWork(t *testing.T) {
	t.Parallel()
	for stillFails, want := range map[bool]outage.SendPlan{false: outage.SendIfSearch, true: outage.SendAtOnce} {
		p := new(countedProcess)
		basetest.WantEqual(t, "withheld in the outage", p.searched(p.plan("xxxxx"), true), true)
		basetest.WantEqual(t, "the plan after a success", p.plan("."), outage.SendAnyway)
		basetest.WantEqual(t, "the plan of a concurrent call", p.plan(""), outage.SendAtOnce)
		basetest.WantEqual(t, "withheld after a success", p.searched(outage.SendAnyway, stillFails), false)
		basetest.WantEqual(t, "the plan in the next outage", p.plan("xxxxx"), want)
	}
}

func TestSuspensionEndsAnHourAfterASuccessLastEndedARun(t *testing.T) {
	t.Parallel()
	p := new(countedProcess)
	p.play("x")
	p.searched(outage.SendAnyway, true)
	for range 3 {
		p.now = p.now.Add(50 * time.Minute)
		basetest.WantEqual(t, "the plan while one of two banks is down", p.plan("xxxxx.xxxxx"), outage.SendAtOnce)
	}
	p.play(".")
	p.now = p.now.Add(time.Hour)
	basetest.WantEqual(t, "the plan an hour later", p.plan("xxxxx"), outage.SendIfSearch)
}
