package kafka

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/claimonce/claimonce/queue"
)

// Open is New and [Source.Check]. It fails at once if the topics are not as they have to be, and after half a minute if no broker answers: one that is
// just started, or started again, is waited for.
func Open(ctx context.Context, cfg Config) (*Source, error) {
	s, err := New(cfg)
	if err != nil {
		return nil, err
	}
	if err := patiently(ctx, s.cfg.Logger, s.Check); err != nil {
		return nil, errors.Join(err, s.Close(ctx))
	}
	return s, nil
}

const (
	// openTime is how long brokers may be out when a worker starts. The client itself gives up at the first connection that is refused or cut.
	openTime   = 30 * time.Second
	betweenAsk = time.Second
)

// patiently asks again until the brokers answer, for openTime. What only a person can mend ends it at once.
func patiently(ctx context.Context, log *slog.Logger, ask func(context.Context) error) error {
	start := time.Now()
	for told := false; ; told = true {
		err := ask(ctx)
		if err == nil || errors.Is(err, queue.ErrSetup) || time.Since(start) >= openTime {
			return err
		}
		if !told {
			log.WarnContext(ctx, "the brokers do not answer; trying again", "for", openTime, "err", err)
		}
		if !pause(ctx, betweenAsk) {
			return ended(ctx, err)
		}
	}
}
