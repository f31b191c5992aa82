package modelcheck_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/proof/modelcheck"
	"github.com/claimonce/claimonce/store"
)

var errCut = errors.New("connection reset")

// A register is what a store must be and no more.
type register struct {
	mu  sync.Mutex
	rec store.Record
}

func (r *register) Load(context.Context, store.Key) (store.Record, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.rec.Clone(), nil
}

func (r *register) Swap(
	_ context.Context, _ store.Key, expect store.Expect, next store.Record,
) (store.Record, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !expect.Met(r.rec) {
		return r.rec.Clone(), store.ErrConflict
	}
	r.rec = next.Clone()
	return next.Clone(), nil
}

// A process is a worker with the real ledger, and with trouble at each of its calls.
type process struct {
	life *life
	name string

	mu     sync.Mutex
	paused bool // or dead: nothing that it does arrives
	dead   bool
	end    context.CancelFunc
}

// dies ends all that it tries, as a process that is gone does; the ledger's own patience ends a while after.
func (p *process) dies() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.paused, p.dead = true, true
	p.end()
}

func (p *process) pause(on bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.paused = on || p.dead
}

func (p *process) reaches() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.paused
}

func (p *process) Load(ctx context.Context, key store.Key) (store.Record, error) {
	if !p.reaches() {
		return store.Record{}, errCut
	}
	return p.life.store.Load(ctx, key)
}

// What can happen to a write, beside nothing.
const (
	answerLost = iota + 1
	neverSent
	stoppedBefore // the process stands still until its lease is over for all
	stoppedAfter
	othersBefore // another delivery comes, and what it can do it does
	othersAfter
	askedBefore // long after, a reconciler settles what is unknown or abandoned
	askedAfter
	diesBefore
	diesAfter
	troubles
)

func (p *process) Swap(
	ctx context.Context, key store.Key, expect store.Expect, next store.Record,
) (store.Record, error) {
	if !p.reaches() {
		return store.Record{}, errCut
	}
	trouble := 0
	if !p.life.renews(next) { // whose order among the others' calls is nobody's choice
		trouble = p.life.choice.pick(troubles)
	}
	switch trouble {
	case neverSent:
		p.life.say(p, "call is lost")
		return store.Record{}, errCut
	case diesBefore:
		p.life.say(p, "dies before its write")
		p.dies()
		return store.Record{}, errCut
	case stoppedBefore, othersBefore, askedBefore:
		p.standsStill(trouble)
	}
	current, err := p.life.store.Swap(ctx, key, expect, next)
	how := "writes"
	if err != nil {
		how = "finds that the record changed, and does not write"
	}
	p.life.say(p, fmt.Sprintf("%s %v, attempt %d", how, next.State, next.Attempt))
	switch trouble {
	case answerLost:
		p.life.say(p, "gets no answer")
		return store.Record{}, errCut
	case diesAfter:
		p.life.say(p, "dies after its write")
		p.dies()
		return store.Record{}, errCut
	case stoppedAfter, othersAfter, askedAfter:
		p.standsStill(trouble - 1)
	}
	return current, err
}

// standsStill is a process that is stopped while the world goes on.
func (p *process) standsStill(trouble int) {
	p.pause(true)
	defer p.pause(false)
	p.life.say(p, "stands still")
	switch trouble {
	case stoppedBefore:
		time.Sleep(p.life.rules.Lease + 2*p.life.rules.SkewMargin)
	case othersBefore:
		p.life.deliver()
	case askedBefore:
		time.Sleep(p.life.rules.Lease + maxLatency)
		p.life.reconcile()
		p.life.deliver()
	}
	p.life.say(p, "goes on")
}

// renews reports whether the write is a renewal: it begins no step, and records no outcome.
func (l *life) renews(next store.Record) bool {
	now, _ := l.store.Load(context.Background(), next.Key)
	begins := slices.ContainsFunc(next.Marks, func(m store.Mark) bool {
		return m.State == store.StepOpen && !slices.Contains(now.Marks, m)
	})
	return now.State == store.StateInProgress && next.State == now.State && next.Owner == now.Owner && !begins
}

func (l *life) say(p *process, what string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	fmt.Fprintf(&l.log, "%9s  %s %s\n", time.Since(l.began).Round(time.Second), p.name, what)
}

// A life is that of one operation.
type life struct {
	mode   store.Mode
	psp    modelcheck.Provider
	script script
	choice *chooser
	store  *register
	rules  rules.Rules
	began  time.Time

	mu      sync.Mutex
	log     strings.Builder
	workers int
	depth   int
	known   map[string]bool // keys that were executed
	void    map[string]bool // and those that never will be
	effects map[string]int  // by step
}
