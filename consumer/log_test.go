package consumer_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/adapters/memory"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	records "github.com/claimonce/claimonce/store/memory"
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

func TestAWorkerWarnsOnceIfItIgnoresTenants(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		sent    string
		setting consumer.Tenant
		want    int
	}{{"ann", consumer.Tenant{}, 1}, {"", consumer.Tenant{}, 0}, {"ann", consumer.TenantAttribute("Tenant"), 0}} {
		synctest.Test(t, func(t *testing.T) {
			var log page
			q := memory.New(memory.Config{})
			attributes := map[string]string{"Idempotency-Key": "a", "Tenant": tc.sent}
			m := memory.Message{Attributes: attributes, Body: []byte("1")}
			q.Send(m, m)
			handler := consumer.JSON(func(context.Context, *dedupe.Operation, int) (int, error) { return 1, nil })
			c, err := consumer.New("refund", q.Source(), records.New(), handler, consumer.Config{
				OnAbandoned: dedupe.Rerun, Tenant: tc.setting, Logger: slog.New(slog.NewTextHandler(&log, nil)),
			})
			if err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			err = c.Run(ctx)
			if got := strings.Count(log.String(), "Config.Tenant is not set"); got != tc.want || err != nil {
				t.Errorf("%+v: got %d warnings and error %v, want %d and none", tc, got, err, tc.want)
			}
		})
	}
}
