package audit

import (
	"errors"
	"fmt"
	"log/slog"
	"time"
)

// NoWait as a [Config.Wait] drops an entry at once if the buffer is full.
const NoWait time.Duration = -1

// Config holds the settings of a [Trail]. A zero field means its default.
type Config struct {
	// Wait is how long Observe may block while the buffer is full. Use [NoWait] to never block. After one wait has
	// timed out, no caller waits until entries have been appended. Default 10 ms.
	Wait time.Duration
	// Buffer is how many entries can wait in memory, not counting those being appended. An entry takes less than 4 KiB.
	// Default 1,024.
	Buffer int
	// Batch is the most entries in one call to the sink. Default 100.
	Batch int
	// Linger is how long the first entry of a batch waits for others. Default 100 ms.
	Linger time.Duration
	// AppendTimeout is the timeout on the context of each call to the sink. If a call ignores it, the trail waits for
	// that call and starts no other. Default 10 s.
	AppendTimeout time.Duration
	// MinBackoff and MaxBackoff bound the back-off, which doubles after each failed call. Default 100 ms and 30 s.
	MinBackoff, MaxBackoff time.Duration
	// LogEvery is the shortest time between two log lines about dropped entries or sink failures. Problems in between
	// are logged when the trail is next active, so an idle trail may not log them until [Trail.Close]. [Trail.Counts]
	// shows them at once. Default 1 min.
	LogEvery time.Duration

	// RawKeys puts the keys' IDs into the trail, which may be personal data. Default: hashes only.
	RawKeys bool
	// Everything also records renewals, step marks and answered duplicates. By default the trail records only state
	// changes, operators' decisions and incidents.
	Everything bool

	// Logger gets warnings about dropped entries and sink failures. Default: none.
	Logger *slog.Logger
}

func (c Config) withDefaults() Config {
	set := func(d *time.Duration, v time.Duration) {
		if *d == 0 {
			*d = v
		}
	}
	set(&c.Wait, 10*time.Millisecond)
	set(&c.Linger, 100*time.Millisecond)
	set(&c.AppendTimeout, 10*time.Second)
	set(&c.MinBackoff, 100*time.Millisecond)
	set(&c.MaxBackoff, max(c.MinBackoff, 30*time.Second))
	set(&c.LogEvery, time.Minute)
	if c.Buffer == 0 {
		c.Buffer = 1024
	}
	if c.Batch == 0 {
		c.Batch = 100
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}

// validate reports every problem at once.
func (c Config) validate() error {
	var errs []error
	positive := func(name string, ok bool, got any) {
		if !ok {
			errs = append(errs, fmt.Errorf("%s is %v; it must be positive (0 means the default)", name, got))
		}
	}
	if c.Wait < 0 && c.Wait != NoWait {
		errs = append(errs, fmt.Errorf("%s is %v; it must be positive, 0 for the default, or NoWait", "Wait", c.Wait))
	}
	positive("Buffer", c.Buffer > 0, c.Buffer)
	positive("Batch", c.Batch > 0, c.Batch)
	positive("Linger", c.Linger > 0, c.Linger)
	positive("AppendTimeout", c.AppendTimeout > 0, c.AppendTimeout)
	positive("MinBackoff", c.MinBackoff > 0, c.MinBackoff)
	positive("LogEvery", c.LogEvery > 0, c.LogEvery)
	if c.MaxBackoff < c.MinBackoff {
		errs = append(errs, fmt.Errorf("MaxBackoff is %v; it must be at least MinBackoff, which is %v",
			c.MaxBackoff, c.MinBackoff))
	}
	return errors.Join(errs...)
}
