package triage

import (
	"context"
	"math"
	"sync"
	"time"

	"github.com/claimonce/claimonce/internal/detachedctx"
)

// ForEach calls apply for the given dead letters, starting at most perSecond calls a second, or without a limit if that
// is 0. The calls run concurrently, except that those for one FIFO group or one idempotency key run in order, and so do
// all calls on Kafka. apply may call [DeadLetterBatch.RedriveOne] or [DeadLetterBatch.DiscardOne].
//
// After an error, or once ctx is done, no call starts. Those in flight get 10 s to finish, because a canceled call
// could send or delete a message without reporting it. ForEach waits for them and returns the first error.
func (b *DeadLetterBatch) ForEach(
	ctx context.Context, deadLetters []DeadLetter, perSecond float64, apply func(context.Context, DeadLetter) error,
) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	callCtx, cancel := detachedctx.WithGracePeriod(ctx, callTimeout)
	defer cancel()
	limiter := newCallLimiter(perSecond)
	for _, round := range b.splitIntoRounds(deadLetters) {
		var wg sync.WaitGroup
		for _, l := range round {
			if !limiter.acquire(ctx) {
				wg.Wait()
				return context.Cause(ctx)
			}
			wg.Go(func() {
				defer limiter.release()
				if err := apply(callCtx, l); err != nil {
					stop(err)
				}
			})
		}
		wg.Wait()
	}
	return context.Cause(ctx)
}

// splitIntoRounds puts each dead letter in a later round than every earlier one with which it shares a sequence, so
// that those of one round can be handled concurrently. An empty name is not a sequence.
func (b *DeadLetterBatch) splitIntoRounds(deadLetters []DeadLetter) (rounds [][]DeadLetter) {
	nextRound := map[string]int{}
	for _, l := range deadLetters {
		round, sequences := 0, b.sequencesOf(l)
		for _, name := range sequences {
			round = max(round, nextRound[name])
		}
		for _, name := range sequences {
			if name != "" {
				nextRound[name] = round + 1
			}
		}
		if round == len(rounds) {
			rounds = append(rounds, nil)
		}
		rounds[round] = append(rounds[round], l)
	}
	return rounds
}

// sequencesOf names the sequences within which l must keep its place. Kafka's dead letters form a single one, because
// a worker may rely on the order of a whole partition, and a nearly full commit accepts only the oldest dead letter.
func (b *DeadLetterBatch) sequencesOf(l DeadLetter) []string {
	if b.redriver.commitsOffsets() {
		return []string{"all"}
	}
	return []string{l.Message.Group, l.Record.Key.ID}
}

// A callLimiter limits both the rate of calls and how many are in flight. The rate may protect a provider, so a stall
// must not be followed by a burst. The limiter therefore uses a ticker, which drops missed ticks, and allows at most a
// second's worth of calls in flight, because stalled calls resume together.
type callLimiter struct {
	slots chan struct{}
	ticks <-chan time.Time // nil if the rate is unlimited
}

func newCallLimiter(perSecond float64) callLimiter {
	if perSecond <= 0 {
		return callLimiter{slots: make(chan struct{}, maxConcurrentKeys)}
	}
	return callLimiter{
		slots: make(chan struct{}, int(min(math.Ceil(perSecond), maxConcurrentKeys))),
		ticks: time.Tick(time.Duration(float64(time.Second) / perSecond)),
	}
}

// acquire waits until a call may start. It returns false if ctx is done, after which the limiter must not be used.
func (l callLimiter) acquire(ctx context.Context) bool {
	l.slots <- struct{}{}
	if l.ticks != nil {
		select {
		case <-l.ticks:
		case <-ctx.Done():
		}
	}
	return ctx.Err() == nil
}

func (l callLimiter) release() { <-l.slots }
