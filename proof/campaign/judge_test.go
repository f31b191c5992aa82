package main

import (
	"testing"

	"github.com/claimonce/claimonce/store"
)

// What the campaign would overlook, it could not prove.
func TestJudge(t *testing.T) {
	t.Parallel()
	made := map[string]bool{
		"once": false, "twice": false, "never": false, "open": false,
		"denied": false, "declined": true, "paid though declined": true,
	}
	paid := map[string]int{"once": 1, "twice": 3, "open": 1, "denied": 1, "paid though declined": 1, "nobody's": 1}
	records := map[string]store.State{
		"once": store.StateCompleted, "twice": store.StateCompleted,
		"never": store.StateCompleted, "open": store.StateUnknown,
		"denied": store.StateFailed, "declined": store.StateFailed, "paid though declined": store.StateFailed,
	}
	got, wrong := judge(made, paid, records)
	want := Verdict{Operations: 7, Effects: 8, Double: 2, Failed: 1, Lost: 2, Contradicted: 2, Strange: 1}
	if got != want {
		t.Errorf("got %+v, want %+v; %q", got, want, wrong)
	}
	if err := (result{Verdict: got}).verdict(); err == nil {
		t.Error("it passes")
	}
	if err := (result{Verdict: Verdict{Operations: 1, Effects: 1}}).verdict(); err != nil {
		t.Errorf("all was as promised: %v", err)
	}
}
