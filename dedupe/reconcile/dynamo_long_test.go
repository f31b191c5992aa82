//go:build long

package reconcile_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
)

// Three runners of three processes over one table: found by the index and by the scan, asked about once, settled once,
// whatever answers of the table are lost.
func TestLIF04_ThreeRunnersOverOneTable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		open, server := newTable(t)
		l, b := newLedger(t, open(), marked), newBank()
		for i := range 40 {
			dies(t, l, i, begins(t, b, i%2 == 0))
		}
		time.Sleep(2 * time.Minute)
		for i := range 20 { // those of which a redelivery came are in the index, the others only the scan finds
			claim(t, l, i)
		}
		lost := awstest.DropAnswer("PutItem")
		puts := 0
		lost.Match = func(awstest.Call) bool {
			puts++
			return puts%5 == 0
		}
		server.Inject(lost)
		w := &watch{}
		var stops []func()
		for range 3 {
			r := newRunner(t, newLedger(t, open(), marked),
				lookUp(b.lookUp), with(func(c *config) {
					c.ListEvery, c.ScanEvery, c.ScanSegments, c.Observe = 10*time.Second, time.Minute, 3, w.observe
				}))
			stops = append(stops, running(t, r))
		}
		time.Sleep(20 * time.Minute)
		for _, stop := range stops {
			stop()
		}
		for i := range 40 {
			want := map[bool]store.State{true: store.StateCompleted, false: store.StateRetryable}[i%2 == 0]
			if got := stateOf(t, l, i); got != want {
				t.Errorf("operation %d is %v, want %v", i, got, want)
			}
		}
		if b.questions() != 40 || w.of(reconcile.KindResolved) != 40 {
			t.Errorf("%d questions and %d settled, want 40 of each", b.questions(), w.of(reconcile.KindResolved))
		}
	})
}
