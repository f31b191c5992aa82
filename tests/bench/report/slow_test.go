package report_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/tests/bench/crash"
	"github.com/claimonce/claimonce/tests/bench/report"
)

type outcomes = map[crash.RefundOutcome]int

func stallResult(tuned bool, o outcomes, queued time.Duration) crash.SlowTrialResult {
	return crash.SlowTrialResult{
		Contender: "loop", Provider: crash.LaggingSearch, Tuned: tuned,
		Scenarios: map[crash.Scenario]crash.ScenarioResult{crash.Stall: {Outcomes: o, Queued: queued}},
	}
}

func TestSlowComparisonShowsEveryDifferenceThatTuningMakes(t *testing.T) {
	t.Parallel()
	once, twice := outcomes{crash.PaidOnce: 5}, outcomes{crash.PaidTwice: 5}
	for _, c := range []struct {
		tuned, untuned   outcomes
		outcome, seconds string
	}{
		{once, nil, "once", "60"},
		{once, once, "once", "60 (1)"},
		{once, twice, "once, if tuned", "60"},
		{twice, twice, "**twice**", "–"},
		{outcomes{crash.NeedsAttention: 5}, twice, "operator, if tuned", "–"},
		{twice, once, "tuned: **twice**; untuned: once", "– (1)"},
		{once, outcomes{crash.PaidOnce: 4, crash.Lost: 1}, "tuned: once; untuned: 4 once, 1 **lost**", "60"},
	} {
		got := report.SlowComparison{Results: []crash.SlowTrialResult{
			stallResult(true, c.tuned, time.Minute), stallResult(false, c.untuned, time.Second),
		}}.String()
		for _, cell := range []string{c.outcome, c.seconds} {
			if want := fmt.Sprintf("| %v | %s |\n", crash.Stall, cell); !strings.Contains(got, want) {
				t.Errorf("tuned %v, untuned %v: got\n%s\nwant the row %q", c.tuned, c.untuned, got, want)
			}
		}
	}
}
