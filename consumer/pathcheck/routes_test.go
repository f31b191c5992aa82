package pathcheck_test

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
)

func TestPathCheckMissesTheOperationsNameOnlyIfTheWorkerNeedsIt(t *testing.T) {
	nothing := consumer.Job(func(context.Context, any) error { return nil })
	routed := func(key consumer.Key, types ...string) func(*consumer.Config) {
		return func(c *consumer.Config) {
			c.RoutingKey = key
			c.Routes = []consumer.Route{
				{Operation: "mail", Types: types, Handler: nothing, Recovery: c.Recovery},
				{Operation: workertest.Operation, Handler: nothing, Recovery: c.Recovery},
			}
			var none consumer.Config
			c.Operation, c.Handler, c.Recovery = "", none.Handler, none.Recovery
		}
	}
	for name, c := range map[string]struct {
		change func(*consumer.Config)
		ok     bool
		says   string
	}{
		"no routes":      {func(*consumer.Config) {}, true, "once it has a second operation"},
		"routes":         {routed(consumer.Key{}), false, "refused as operation_unknown"},
		"an untyped one": {routed(consumer.Key{}, ""), false, `every message runs as "mail"`},
		"a RoutingKey":   {routed(consumer.KeyField("/type")), true, `serves: ["mail" "pay"]`},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				cfg := consumer.Config{
					Operation: workertest.Operation, Handler: nothing, Recovery: dedupe.AtMostOnce(),
					Source: r.Queue, Store: r.Store, Logger: slog.New(slog.DiscardHandler),
				}
				c.change(&cfg)
				worker, err := consumer.New(cfg)
				if err != nil {
					t.Fatal(err)
				}
				check := newCheck(t, "")
				m := checkMessage(check)
				m.Attributes = slices.DeleteFunc(m.Attributes, func(a queue.Attribute) bool {
					return a.Name == queue.DefaultOperationAttribute
				})
				r.Queue.Send(m)
				w := workertest.StartWorker(t, worker)
				a, err := await(t, check, r.Store)
				w.Stop()
				if err != nil || a.OK() != c.ok || !strings.Contains(a.String(), c.says) {
					t.Errorf("got %v and %v, want OK to be %v, and %q", a, err, c.ok, c.says)
				}
			})
		})
	}
}
