package consumer_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

func TestAWorkerSumsUpEachMinute(t *testing.T) {
	inCloud(t, func(t *testing.T, r *rig) {
		var log page
		r.cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
		r.cfg.Backoff, r.cfg.PendingBackoff = time.Hour, time.Hour
		r.handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			return "done", map[string]error{"lost": dedupe.Unknown(errPlain), "fails": errPlain}[op.Key().ID]
		}
		for _, key := range []string{"a", "b", "c", "a", "a", "lost", "fails", "no key"} {
			r.cloud.keyed(key, `{}`)
		}
		r.work(150 * time.Second)
		for _, want := range []string{
			`store="DynamoDB table `,
			"completed the first operation since the start",
			"completed=3 duplicates=2 unknown=1 returned=1 dead_lettered=1",
			"completed=0 duplicates=0 unknown=0 returned=0 dead_lettered=0",
		} {
			if n := strings.Count(log.String(), want); n != 1 {
				t.Errorf("got %q %d times, want once:\n%s", want, n, &log)
			}
		}
	})
}
