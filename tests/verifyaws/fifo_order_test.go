package main

import "testing"

// SQS may return fewer messages than were requested. That must not look like a violation of a fact.
func TestFIFOFactsHoldIfEachReceiveReturnsOneMessage(t *testing.T) {
	t.Parallel()
	for _, f := range fifoFacts() {
		if f.check == nil {
			continue
		}
		t.Run(f.id+" "+f.name, func(t *testing.T) {
			t.Parallel()
			if err := setField("ReceiveMessage", "MaxNumberOfMessages", 1).runCheck(t, f); err != nil {
				t.Errorf("got %v, want the fact to hold", err)
			}
		})
	}
}
