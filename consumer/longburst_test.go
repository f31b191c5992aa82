package consumer_test

import (
	"context"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/broker/backlogcheck"
	"github.com/claimonce/claimonce/queue"
)

func TestPaymentsThatAlwaysEndUnknownPageSoonWithoutASearchLag(t *testing.T) {
	t.Parallel()
	withSearchLag(t, 100, func(e *searchLagEnv) {
		e.cfg.Handler = consumer.JSON(func(ctx context.Context, op *dedupe.Operation, _ payment) (string, error) {
			return dedupe.Step(ctx, op, op.Key().Operation, func(context.Context, string) (string, error) {
				if strings.HasPrefix(op.Key().ID, "healthy") {
					return "id", nil
				}
				return "", errPlain
			})
		})
		e.cfg.Recovery = reconcile.Lookup(2*time.Minute,
			func(_ context.Context, q reconcile.Query) (string, bool, error) {
				return "id", strings.HasPrefix(q.OperationKey.ID, "healthy"), nil
			}).WithMaxSearchLag(0)
		_, stop := e.start(e.cfg)
		defer stop()
		e.send(5, "")
		for i := range 12 {
			elapse(time.Minute)
			e.sendOne("healthy"+strconv.Itoa(i), "")
		}
		if log := e.log.String(); !strings.Contains(log, "cause=long_burst") {
			t.Errorf("got no page:\n%s", log)
		}
	})
}

func TestBurstInOrderedGroupsPagesOnlyIfMessagesWaitBehindIt(t *testing.T) {
	t.Parallel()
	for perGroup, wantPages := range map[int]int{1: 0, 2: 1} {
		withSearchLag(t, 100, func(e *searchLagEnv) {
			e.cfg.Source = withCapabilities{e.source, func(caps *queue.Capabilities) {
				caps.Check = func(ctx context.Context) error {
					if q := backlogcheck.From(ctx); q != nil {
						q.NothingWaits = e.source.UnsettledCount() == q.Unknown
					}
					return nil
				}
			}}
			for group := range 5 {
				e.send(perGroup, "g"+strconv.Itoa(group))
			}
			e.runFor(map[int]time.Duration{1: 80 * time.Minute, 2: 8 * time.Minute}[perGroup])
			if pages := strings.Count(e.log.String(), "cause=long_burst"); min(pages, 1) != wantPages {
				t.Errorf("with %d messages in each group, got %d pages:\n%s", perGroup, pages, e.log.String())
			}
		})
	}
}
