package report_test

import (
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/tests/bench/crash"
	"github.com/claimonce/claimonce/tests/bench/report"
)

func TestOutageComparisonShowsEveryRefundThatWasNotPaidOnce(t *testing.T) {
	t.Parallel()
	result := crash.OutageResult{
		Counts: crash.OutcomeCounts{crash.PaidOnce: {0: 9}, crash.PaidTwice: {0: 2}, crash.DeadLetter: {0: 1}},
		Failed: 4, Settled: time.Minute,
		TimeToPay: crash.DurationSummary{Median: time.Second, Mean: 2 * time.Second, Longest: 3 * time.Second},
	}
	got := report.OutageComparison{Results: []crash.OutageTrialResult{
		{Contender: "loop", Kind: crash.DownBriefly, OutageResult: result},
		{Contender: "loop", Kind: crash.BusyAndFrozen, OutageResult: result},
	}}.String()
	for _, want := range []string{
		"| down for 30 seconds | loop | **2 paid twice**, 1 dead letters | 4 | 1 | 2 | 3 |\n",
		"| loop | **2 paid twice**, 1 dead letters, 60 s | – | – |\n",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("got\n%s\nwant the row %q", got, want)
		}
	}
}
