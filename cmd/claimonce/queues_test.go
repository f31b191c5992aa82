package main

import (
	"strings"
	"testing"
)

func TestSEC02_DoctorWantsRoomForTheReason(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		w := newWard(r)
		w.queue["MaximumMessageSize"] = "1048576"
		w.open()
		const want = "set the queue's MaximumMessageSize to 1040384"
		if _, out, _ := w.run("doctor -o refund --queue refunds"); !strings.Contains(out, want) {
			t.Errorf("got %s, want it to say %q", out, want)
		}
	})
}
