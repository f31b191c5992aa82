package simulation_test

import (
	"hash/fnv"
	"math/rand/v2"
	"sync"
	"time"
)

// dice decide everything that is left to chance. Each throw depends on the seed, on what it is about, and on how often
// it was thrown for that: so the third write of a key meets the same fate on every run of a seed, whatever else the
// scheduler let happen in between.
type dice struct {
	seed uint64

	mu     sync.Mutex
	throws map[string]uint64
}

func newDice(seed uint64) *dice { return &dice{seed: seed, throws: map[string]uint64{}} }

// about gives the chances of the next thing that happens to what is named.
func (d *dice) about(what string) chances {
	d.mu.Lock()
	n := d.throws[what]
	d.throws[what]++
	d.mu.Unlock()
	h := fnv.New64a()
	_, _ = h.Write([]byte(what))
	return chances{rand.New(rand.NewPCG(d.seed, h.Sum64()^(n+1)*0x9e3779b97f4a7c15))}
}

// chances are of one thing, and are used by one goroutine.
type chances struct{ *rand.Rand }

func (c chances) one(in int) bool { return c.IntN(in) == 0 }

func (c chances) upTo(most time.Duration) time.Duration {
	return time.Duration(c.Int64N(int64(most/time.Millisecond)+1)) * time.Millisecond
}
