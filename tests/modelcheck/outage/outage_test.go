package outage_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/outage"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

const (
	pace      = rules.Pace(time.Minute)
	roundTime = 2*time.Minute + 10*time.Second // Each move adds a second.
	healthy   = "healthy bank"
)

var start = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// A judge is the decision under test, or a mutant of it.
type judge func(outage.Burst, *store.Record, time.Time, rules.Pace) (outage.Verdict, []outage.Control)

type stage uint8

const (
	held stage = iota
	released
	done
)

type payment struct {
	stage    stage
	calledAt time.Time
	retried  bool
}

// A world is one state of the model. Copying it is safe, because a burst's lists are never modified.
type world struct {
	now            time.Time
	counter        outage.BurstCounter
	payments       [2]payment
	up, caughtUp   bool
	lastProbe      time.Time
	sawLaggingCall bool // the failing bank has a success that its search doesn't show, since its last failure
	broken         string
}

func recordOf(id string, createdAt, calledAt time.Time, retried bool) store.Record {
	rec := store.Record{
		Key: store.Key{ID: id}, State: store.StateUnknown, CreatedAt: createdAt,
		Steps:    []store.Step{{Name: "pay", State: store.StepUnknown}},
		Lease:    store.Lease{ClaimedAt: calledAt, HeartbeatAt: calledAt},
		Recovery: store.Recovery{Mode: store.RerunUnlessStarted, MaxLatency: time.Minute},
	}
	if retried {
		rec.UnknownEffect = store.UnknownEffectOpen
	}
	return rec
}

// call makes one attempt, and reports whether it succeeded.
func (w *world) call(id string, createdAt time.Time, retried bool) (succeeded bool) {
	claimed := recordOf(id, createdAt, w.now, retried)
	ended := claimed.Clone()
	if !retried {
		claimed.Steps[0].State = store.StepStarted
	}
	if succeeded = w.up || id == healthy; succeeded {
		ended.State, ended.Steps[0].State = store.StateCompleted, store.StepCompleted
	}
	outage.BurstCounters{"pay": &w.counter}.Count(outage.Attempt{Claimed: &claimed, Ended: &ended}, w.now, pace)
	return succeeded
}

func (w *world) retry() {
	for i := range w.payments {
		if p := &w.payments[i]; p.stage == released {
			*p = payment{held, w.now, true}
			if w.call(fmt.Sprint("payment ", i), start, true) {
				p.stage, w.sawLaggingCall = done, !w.caughtUp
			}
		}
	}
}

// lookUp does what a reconciler does. If hasPaid is false, the search correctly finds nothing.
func (w *world) lookUp(decide judge, i int, hasPaid bool) {
	p := &w.payments[i]
	if p.stage != held {
		return
	}
	rec := recordOf("", start, p.calledAt, p.retried)
	verdict, controls := decide(w.counter.Burst, &rec, w.now, pace)
	for {
		shown := slices.IndexFunc(controls, func(c outage.Control) bool { return w.caughtUp || c.Key.ID == healthy })
		if shown < 0 {
			break
		}
		w.counter.Learn(w.counter.Burst.WithShown(controls[shown], pace), pace)
		verdict, controls = decide(w.counter.Burst, &rec, w.now, pace)
	}
	switch {
	case hasPaid && w.caughtUp:
		p.stage = done
		return
	case verdict == outage.Doubt:
		return
	case verdict == outage.Believe && !w.caughtUp:
		w.broken = "a frozen search was believed"
	case verdict == outage.Probe && w.now.Sub(w.lastProbe) < 2*time.Minute:
		w.broken = "two probes were released within two minutes"
	case verdict == outage.Probe && w.sawLaggingCall && !w.caughtUp:
		w.broken = "a probe was released although the search misses the last one"
	}
	if p.stage = released; verdict == outage.Probe {
		w.counter.Burst, w.lastProbe = w.counter.Burst.WithProbe(w.now, pace), w.now
	}
}

// A phase lists the moves that are possible at one point of a round. Doing nothing is always possible too.
type phase map[string]func(*world)

func phases(decide judge) []phase {
	return []phase{
		{"the bank recovers": func(w *world) { w.up = true }},
		{"the search catches up": func(w *world) { w.caughtUp = w.up }},
		{
			"a payment to the failing bank": func(w *world) { w.call("new", w.now, false) },
			"a payment to a healthy bank":   func(w *world) { w.call(healthy, w.now, false) },
		},
		{"lookup 0": func(w *world) { w.lookUp(decide, 0, true) }},
		{"lookup 1": func(w *world) { w.lookUp(decide, 1, true) }},
		{"retries": (*world).retry},
	}
}

type path struct {
	world

	moves []string
}

// explore visits every state within the given number of rounds, and returns the first path that breaks an invariant.
func explore(decide judge, rounds int) (states int, counterexample *path) {
	first := world{now: start, payments: [2]payment{{calledAt: start}, {calledAt: start}}}
	for range 5 {
		first.call("first", start, false)
	}
	level := []path{{world: first}}
	for round := range rounds {
		for i, moves := range phases(decide) {
			now := start.Add(time.Duration(round+1)*roundTime + time.Duration(i)*time.Second)
			level = advance(level, moves, now)
			if j := slices.IndexFunc(level, func(p path) bool { return p.broken != "" }); j >= 0 {
				return states, &level[j]
			}
			states += len(level)
		}
	}
	for i := range level {
		if level[i].broken = drain(level[i].world, decide); level[i].broken != "" {
			return states, &level[i]
		}
	}
	return states, nil
}

func advance(level []path, moves phase, now time.Time) (next []path) {
	seen := map[string]bool{}
	add := func(p path) {
		if key := fmt.Sprint(p.world); !seen[key] {
			seen[key], next = true, append(next, p)
		}
	}
	for _, p := range level {
		p.now = now
		add(p)
		for name, move := range moves {
			moved := path{p.world, append(slices.Clip(p.moves), now.Format("04:05 ")+name)}
			move(&moved.world)
			add(moved)
		}
	}
	return next
}

// drain checks that once the bank and its search are healthy, unpaid payments are retried within a few minutes.
func drain(w world, decide judge) (broken string) {
	w.up, w.caughtUp = true, true
	for range 6 {
		w.now = w.now.Add(time.Minute)
		w.lookUp(decide, 0, false)
		w.lookUp(decide, 1, false)
		w.retry()
	}
	if w.payments[0].stage != done || w.payments[1].stage != done {
		return "a healthy search did not end the hold within six minutes"
	}
	return w.broken
}

func TestOnlyAProbeIsRetriedBeforeTheSearchHasCaughtUp(t *testing.T) {
	t.Parallel()
	rounds := 5
	if testing.Short() {
		rounds = 3
	}
	states, bad := explore(outage.Burst.Judge, rounds)
	if bad != nil {
		t.Fatalf("%s after %q", bad.broken, bad.moves)
	}
	t.Logf("visited %d states in %d rounds", states, rounds)
}

func TestModelCatchesWeakerRules(t *testing.T) {
	t.Parallel()
	for name, weaken := range map[string]func(*outage.Burst){
		"no holds":                 func(b *outage.Burst) { *b = outage.Burst{} },
		"a healthy bank may vouch": func(b *outage.Burst) { b.Cleared = b.Shown },
		"probes are not limited":   func(b *outage.Burst) { b.Probes = nil },
		"a probe is no control":    func(b *outage.Burst) { b.Retried = nil },
		"holds never end":          func(b *outage.Burst) { b.Last = b.Last.Add(time.Hour) },
	} {
		mutant := func(
			b outage.Burst, rec *store.Record, now time.Time, p rules.Pace,
		) (outage.Verdict, []outage.Control) {
			weaken(&b)
			return b.Judge(rec, now, p)
		}
		if _, bad := explore(mutant, 2); bad == nil {
			t.Errorf("%s: got no counterexample", name)
		}
	}
}
