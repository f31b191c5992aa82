package pgtable

import (
	"context"
	"sync"
	"sync/atomic"
)

// rounds runs one confirmation at a time, and lets the waiting callers share its success. If each caller waited for
// the standby on its own connection, none would be left to write an outcome or to release a claim.
type rounds struct {
	started atomic.Uint64 // counts the rounds

	once sync.Once
	turn chan struct{} // a lock for the fields below it

	succeeded uint64 // the number of the last round that succeeded
	server    string // where it succeeded
}

// await returns nil once a round on server has succeeded that started after await was called. An earlier round proves
// nothing about the caller's statement. If there is no such round yet, await runs confirm as the next one.
func (r *rounds) await(ctx context.Context, server string, confirm func() error) error {
	tooEarly := r.started.Load()
	r.once.Do(func() { r.turn = make(chan struct{}, 1) })
	select {
	case r.turn <- struct{}{}:
		defer func() { <-r.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if r.succeeded > tooEarly && r.server == server {
		return nil
	}
	round := r.started.Add(1)
	if err := confirm(); err != nil {
		return err
	}
	r.succeeded, r.server = round, server
	return nil
}
