package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

const (
	// checkTime bounds one check. The longest waits out two long polls and a few visibilities.
	checkTime = 100 * time.Second
	// cleanTime bounds the clean-up, which goes on after an interrupt.
	cleanTime = time.Minute
	// atOnce limits parallel checks. They mostly wait, but a new account is throttled early.
	atOnce = 16
)

// runAll returns the verdicts in the order of the facts. SQS checks mostly wait, so they run in parallel. Table checks
// run one by one: some servers undo a cancelled transaction by restoring all tables, which loses concurrent writes.
func runAll(ctx context.Context, w *world, p plan) []verdict {
	var running sync.WaitGroup
	running.Go(func() { w.table.create(ctx, w) }) // what it may create must be known before the clean-up
	verdicts := make([]verdict, len(p.facts))
	running.Go(func() {
		for i, f := range p.facts {
			if f.table {
				verdicts[i] = one(ctx, w, f, p.known)
			}
		}
	})
	slots := make(chan struct{}, atOnce)
	for i, f := range p.facts {
		if f.table {
			continue
		}
		running.Go(func() {
			slots <- struct{}{}
			defer func() { <-slots }()
			verdicts[i] = one(ctx, w, f, p.known)
		})
	}
	running.Wait()
	return verdicts
}

func one(ctx context.Context, w *world, f fact, list differences) verdict {
	if f.check == nil {
		return verdict{fact: f, kind: unchecked, seen: f.why}
	}
	tooSlow := fmt.Errorf("the check was not over after %v", checkTime)
	limited, cancel := context.WithTimeoutCause(ctx, checkTime, tooSlow)
	defer cancel()
	reason, listed := list[f.id]
	err := protect(limited, w, f.check)
	if ctx.Err() != nil {
		return verdict{fact: f, kind: broken, seen: "interrupted"}
	}
	return judge(f, err, reason, listed)
}

// protect turns a check's panic into an error, so that the clean-up still runs.
func protect(ctx context.Context, w *world, c check) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = errors.Join(err, fmt.Errorf("the check met an answer that it cannot read: %v", p))
		}
	}()
	return c(ctx, w)
}
