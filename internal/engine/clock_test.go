package engine_test

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outcome"
)

// Clock jumps and clock skew between workers are covered in tests/simulation.
func TestTakeoverIsDelayedByClockSkew(t *testing.T) {
	t.Parallel()
	for _, ahead := range []time.Duration{3 * time.Second, 8 * time.Second, -8 * time.Second, time.Hour, -time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			records := &faultyStore{MapStore: newMapStore(), Skew: ahead}
			client := newClient(t, records, dedupe.AtLeastOnce(), dedupe.Config{})
			claim(t, client, bodyA)
			want := 65*time.Second + ahead.Abs() // 65s is the lease plus MaxClockSkew.
			if got := claim(t, client, bodyA).RetryAfter; got != want {
				t.Errorf("clock ahead by %v: got a wait of %v, want %v", ahead, got, want)
			}
			time.Sleep(want)
			wantOutcome(t, claim(t, client, bodyA), outcome.InProgress)
			time.Sleep(time.Millisecond)
			wantOutcome(t, claim(t, client, bodyA), outcome.Claimed)
		})
	}
}

func TestWarnsOnceEachTimeClocksDriftApart(t *testing.T) {
	t.Parallel()
	var log strings.Builder
	records := &faultyStore{MapStore: newMapStore()}
	logger := slog.New(slog.NewTextHandler(&log, nil))
	client := newClient(t, records, dedupe.AtLeastOnce(), dedupe.Config{Logger: logger})
	for _, c := range []struct {
		ahead    time.Duration
		warnings int
	}{{4 * time.Second, 0}, {time.Minute, 1}, {time.Minute, 1}, {0, 1}, {-time.Minute, 2}} {
		records.Skew = c.ahead
		claim(t, client, bodyA)
		if got := strings.Count(log.String(), "clocks of this machine and the store differ"); got != c.warnings {
			t.Errorf("clock ahead by %v: got %d warnings in total, want %d", c.ahead, got, c.warnings)
		}
	}
}
