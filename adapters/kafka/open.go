package kafka

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/queue"
)

// Open calls [New] and [Source.Check]. It fails at once if the topics are set up wrongly.
// It waits up to 30 seconds for a broker to answer.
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
	// openTime is how long a starting worker waits for a broker. The client gives up at the first failed connection.
	openTime   = 30 * time.Second
	betweenAsk = time.Second
)

// patiently retries ask for up to openTime. It stops at once on a set-up error.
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
		if !retry.Sleep(ctx, betweenAsk) {
			return ended(ctx, err)
		}
	}
}
