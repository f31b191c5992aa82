package reconcile_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

// A long list is gone through in parts, and what is left to people is read once.
func TestALongListOfWhatIsLeftToPeople(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store := longList{&counted{Store: memory.New()}, time.Now().Add(-time.Hour).Truncate(time.Millisecond)}
		r := newRunner(t, newLedger(t, store, marked),
			lookUp(newBank().lookUp), with(func(c *config) {
				c.ScanEvery = reconcile.NeverScan
			}))
		stop := running(t, r)
		for minute := range 20 {
			time.Sleep(time.Minute)
			if n := store.loads.Swap(0); n > 200 || minute > 14 && n != 0 {
				t.Errorf("%d reads in minute %d, want no more than about 100, and none when all have been read",
					n, minute)
			}
		}
		stop()
		if c := r.Counts(); c != (counts{}) {
			t.Errorf("%+v, want nothing", c)
		}
	})
}

// What is left to people is looked at again when it needs attention anew.
func TestWhatComesBackFromPeople(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l, b := newLedger(t, memory.New(), marked), newBank()
		suspects(t, l, 1)
		rec, err := l.Load(t.Context(), keyOf(1))
		if err == nil { // retryable, and still on the list
			_, err = decision.Resolve(t.Context(), l, rec, "ann", "it is not there", store.StateRetryable, nil)
		}
		if err != nil {
			t.Fatal(err)
		}
		stop := running(t, newRunner(t, l, lookUp(b.lookUp),
			with(func(c *config) { c.ScanEvery = reconcile.NeverScan })))
		time.Sleep(10 * time.Minute)
		suspects(t, l, 1)
		time.Sleep(10 * time.Minute)
		stop()
		if b.questions() != 1 {
			t.Errorf("%d questions, want one", b.questions())
		}
	})
}
