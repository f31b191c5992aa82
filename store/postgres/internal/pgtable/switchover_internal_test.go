package pgtable

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestReadsFromReadOnlyServerReconnectOncePerMinute(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var search failoverDetector
		resets := 0
		for range 180 {
			for !search.acceptsRead(true, search.resetCount(), func() { resets++ }) {
				t.Log("retrying the read")
			}
			time.Sleep(time.Second)
		}
		if resets != 3 {
			t.Errorf("got %d resets in three minutes, want 3", resets)
		}
	})
}

func TestConcurrentReadsFromOldPrimaryResetPoolOnce(t *testing.T) {
	t.Parallel()
	var search failoverDetector
	began, resets := search.resetCount(), 0
	for range 3 {
		if search.acceptsRead(true, began, func() { resets++ }) {
			t.Error("accepted a read on a connection opened before the reset")
		}
	}
	if resets != 1 {
		t.Errorf("got %d resets, want 1", resets)
	}
}
