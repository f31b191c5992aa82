package contest_test

import (
	"testing"

	"github.com/claimonce/claimonce/tests/bench/contest"
	"github.com/claimonce/claimonce/tests/bench/server"
	"github.com/claimonce/claimonce/tests/bench/task"
)

func TestSumTakesMediansForEachMessage(t *testing.T) {
	t.Parallel()
	var runs []contest.RunResult
	for _, cpu := range []float64{9, 1, 2} { // one round was disturbed
		r := contest.RunResult{
			Report: task.Report{CPU: cpu, Wall: 2, Mallocs: 5000},
			Stats:  server.RunStats{Calls: map[string]int{"PutItem": 2000}},
		}
		r.Plan.Messages = 1000
		runs = append(runs, r)
	}
	f := contest.SummarizeRuns(contest.Contender{}, runs)
	if f.CPU != 2000 || f.CPUMin != 1000 || f.CPUMax != 9000 {
		t.Errorf("CPU: got %v (%v to %v) µs, want 2000 (1000 to 9000)", f.CPU, f.CPUMin, f.CPUMax)
	}
	if f.Throughput != 500 || f.Mallocs != 5 || f.CallsPerMessage() != 2 {
		t.Errorf("got %v messages/s, %v allocations, %v calls, want 500, 5 and 2",
			f.Throughput, f.Mallocs, f.CallsPerMessage())
	}
}

func TestOnlyACompleteRunCoversItsTransport(t *testing.T) {
	t.Parallel()
	for wanted, want := range map[string]bool{"": true, "sqs": true, "kafka": false, "claimonce,loop": false} {
		var figures []contest.ContenderStats
		for _, c := range contest.FilterContenders(append(contest.BuiltinContenders(),
			contest.ThirdPartyContenders()...),
			wanted) {
			figures = append(figures, contest.ContenderStats{Contender: c})
		}
		if got := contest.HasAllContenders(figures, contest.SQS); got != want {
			t.Errorf("a run of %q covers SQS: got %v, want %v", wanted, got, want)
		}
	}
}

func TestEveryContenderSaysWhatItLacks(t *testing.T) {
	t.Parallel()
	for _, c := range contest.ThirdPartyContenders() {
		if c.Lacks == "" {
			t.Errorf("%s over %s has figures without what it does not guarantee", c.Name, c.Transport)
		}
	}
	for wanted, n := range map[string]int{
		"sqs claimonce": 1, "sqs hand-written loop,sqs claimonce": 2,
		"": len(contest.BuiltinContenders()), "nobody": 0,
	} {
		if got := len(contest.FilterContenders(contest.BuiltinContenders(), wanted)); got != n {
			t.Errorf("%q selects %d contenders, want %d", wanted, got, n)
		}
	}
}
