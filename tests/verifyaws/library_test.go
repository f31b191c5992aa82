package main

import "testing"

func TestWorkerMustPayEveryRefundOnce(t *testing.T) {
	t.Parallel()
	for summary, want := range map[string]bool{
		`{"operations":1031,"effects":1031,"double_effects":0,"dead_lettered":38}`: true,
		`{"operations":1,"effects":1,"double_effects":0,"dead_lettered":1181}`:     false,
		`{"operations":1031,"effects":1030,"double_effects":0}`:                    false,
		`{"operations":1031,"effects":1031,"double_effects":1}`:                    false,
		``: false,
	} {
		if err := wantAllRefundsPaid(summary); (err == nil) != want {
			t.Errorf("summary %q: got %v, want it to be accepted: %t", summary, err, want)
		}
	}
}

func TestSuiteFailsUnlessRequiredTestRan(t *testing.T) {
	t.Parallel()
	for output, want := range map[string]bool{
		"--- PASS: TestContract (1.00s)\nPASS\n":     true,
		"--- SKIP: TestContract (0.00s)\nPASS\n":     false,
		"--- PASS: TestContractFIFO (1.00s)\nPASS\n": false,
		"PASS\n": false,
	} {
		if err := wantTestsPassed(output, "TestContract"); (err == nil) != want {
			t.Errorf("output %q: got %v, want it to be accepted: %t", output, err, want)
		}
	}
}
