package worker

import (
	"cmp"
	"log/slog"
	"time"

	"github.com/claimonce/claimonce/internal/away"
	"github.com/claimonce/claimonce/internal/setting"
)

// Config holds the settings of a [Worker]. A zero value means the default.
type Config struct {
	// Workers is how many jobs run at a time. Default 16.
	Workers int
	// MaxHalfDone is how many refused, half-done operations may wait before no other starts. Default: no limit.
	MaxHalfDone int
	// WorkersOf is how many jobs of an operation run at a time. Default: Workers.
	WorkersOf map[string]int
	// SeveralTenants and SeveralOperations say how the classes of deliveries can differ.
	SeveralTenants, SeveralOperations bool
	// Drain is how long handlers may go on after a stop, before their contexts end. Default [DefaultDrain].
	Drain time.Duration
	// Grace is how long jobs may then take to record what happened. Default 5 s.
	Grace time.Duration
	// Settling is how long their messages may then take to be settled. Default 2 s.
	Settling time.Duration
	// StoreTimeout limits calls made with [Delivery.StoreContext]. Default 1 min.
	StoreTimeout time.Duration
	// Backoff delays a message whose dead letter could not be written. The default doubles from 1 s to 10 min.
	Backoff away.Backoff
	// Logger gets failures and the progress of a stop. Default: none.
	Logger *slog.Logger
}

func (c Config) withDefaults() Config {
	c.Workers = cmp.Or(c.Workers, 16)
	c.Drain = cmp.Or(c.Drain, DefaultDrain)
	c.Grace = cmp.Or(c.Grace, 5*time.Second)
	c.Settling = cmp.Or(c.Settling, settleTime)
	c.StoreTimeout = cmp.Or(c.StoreTimeout, time.Minute)
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	c.Backoff = cmp.Or(c.Backoff, away.Backoff{First: time.Second, Max: 10 * time.Minute})
	return c
}

func (c Config) problems() (p setting.Problems) {
	const maxWorkers = 100_000
	p.If(c.Workers < 0, "Workers is %d; it must be positive (0 means the default)", c.Workers)
	p.If(c.Workers > maxWorkers, "Workers is %d; it must be at most %d: start more processes", c.Workers, maxWorkers)
	p.If(c.MaxHalfDone < 0, "MaxHalfDone is %d; it must be positive (0 means no limit)", c.MaxHalfDone)
	p.Duration("Drain", c.Drain)
	p.Duration("Grace", c.Grace)
	p.Duration("StoreTimeout", c.StoreTimeout)
	return p
}
