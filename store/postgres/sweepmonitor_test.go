//go:build integration

package postgres_test

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/pgtest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/postgres"
)

func TestStoreWarnsDailyOnlyIfNothingDeletesExpiredRecords(t *testing.T) {
	t.Parallel()
	run := func(statement string) func(*testing.T, fixture) {
		return func(t *testing.T, b fixture) { pgtest.MustExec(t, b.pool, statement) }
	}
	for name, c := range map[string]struct {
		daysExpired, warnings int
		afterEachCheck        func(*testing.T, fixture)
	}{
		"no sweeper is running":   {10, 2, func(*testing.T, fixture) {}},
		"a weekly job is not due": {7, 0, func(*testing.T, fixture) {}},
		"pg_cron job resumes":     {30, 0, run(`DELETE FROM claimonce_records WHERE expires_at < now()`)},
		"a slow sweeper catches up": {30, 0, run(`DELETE FROM claimonce_records
			WHERE id = (SELECT id FROM claimonce_records ORDER BY sweep_after LIMIT 1)`)},
		"another process resumes sweeping": {30, 0, func(t *testing.T, b fixture) {
			_, err := postgres.New(b.pool).Sweep(t.Context())
			wantErr(t, err, nil)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var log strings.Builder
			b, now := newFixture(t), time.Now()
			b.store.Describe().InheritLogger(slog.New(slog.NewTextHandler(&log, nil)))
			b.store.SetSweepCheckTimeout(time.Minute)
			neverExpires := store.Record{Key: key, State: store.StateUnknown}
			neverExpires.Lease.ClaimedAt = now.AddDate(-1, 0, 0)
			b.put(t, neverExpires)
			expiry := now.AddDate(0, 0, -c.daysExpired)
			for i := range 10 {
				b.put(t, store.Record{Key: nthKey(100 + i), State: store.StateCompleted, ExpiresAt: expiry})
			}
			for i, minutes := range []int{15, 15, 15, 60, 24 * 60} {
				b.store.AdvanceSweepWatch(time.Duration(minutes) * time.Minute)
				live := store.Record{Key: nthKey(2 + i), State: store.StateCompleted, ExpiresAt: now.Add(time.Hour)}
				b.put(t, live)
				c.afterEachCheck(t, b)
			}
			if got := strings.Count(log.String(), "RunSweeper"); got != c.warnings {
				t.Errorf("got %d warnings, want %d: %s", got, c.warnings, &log)
			}
		})
	}
}
