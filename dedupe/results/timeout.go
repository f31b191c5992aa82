package results

import (
	"context"
	"errors"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/internal/retry"
)

const (
	// grace is how long a codec or a blob store may take to notice that its context has ended.
	grace = time.Second
	// maxHanging limits the calls that were left behind. Each holds a result in memory, and perhaps a thread.
	maxHanging = 64
)

var (
	errTimeout = errors.New("the codec or the blob store did not return in time")
	errAllHang = errors.New("too many calls of the codec or the blob store hang: they must end with their context")
)

// inTime leaves keep behind if it ignores the end of ctx. A hanging call then costs the result, but not the completion.
func (k *keeping) inTime(ctx context.Context, keep func() (dedupe.Result, error)) (dedupe.Result, error) {
	if k.hanging.Load() >= maxHanging {
		return dedupe.Result{}, errAllHang
	}
	var res dedupe.Result
	err, done := guard.ErrEnded, make(chan struct{})
	go func() {
		defer close(done)
		defer guard.Recover(&err, "the codec or the blob store")
		res, err = keep()
	}()
	waiting, cancel := retry.Outlive(ctx, grace)
	defer cancel()
	select {
	case <-done:
		return res, err
	case <-waiting.Done():
		k.hanging.Add(1)
		go func() {
			<-done
			k.hanging.Add(-1)
		}()
		return dedupe.Result{}, errTimeout
	}
}
