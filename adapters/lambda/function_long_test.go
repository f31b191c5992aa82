//go:build long

package onlambda_test

import (
	"context"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	onlambda "github.com/claimonce/claimonce/adapters/lambda"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store/memory"
)

func TestTheProcessReallyEnds(t *testing.T) {
	t.Parallel()
	const child = "CLAIMONCE_TEST_EXITS"
	if os.Getenv(child) != "" {
		inBubble(t, "refunds", func(t *testing.T, r *rig) {
			r.before = func(context.Context, string) error { <-time.After(time.Hour); return nil }
			r.send("a")
			t.Error("the invocation returned:", r.invoke(onlambda.SQS(r.config()), r.event(r.receive(1))))
		})
		return
	}
	cmd := exec.CommandContext(t.Context(), must(os.Executable()), "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), child+"=1")
	if out, err := cmd.CombinedOutput(); err == nil || !strings.HasPrefix(string(out), "onlambda: ending the process") {
		t.Errorf("got %v and %s, want a failure that says why", err, out)
	}
}

func TestTheLargestBatchNeedsFewConnections(t *testing.T) {
	t.Parallel()
	inBubble(t, "refunds", func(t *testing.T, r *rig) {
		r.before, r.change = takes(time.Second), func(c *consumer.Config) { c.Store = memory.New() }
		r.send(numbered(10_000)...)
		event := r.event(r.receive(10_000))
		<-time.After(time.Minute)
		var open atomic.Int32
		r.server.Inject(awstest.Fault{Before: func(context.Context, awstest.Call) {
			if n := open.Add(1); n == 200 {
				t.Error("got 200 calls at a time, want fewer")
			}
			<-time.After(20 * time.Millisecond)
			open.Add(-1)
		}})
		wantError(t, r.invoke(r.process(), event), "of 10000 messages will come back (0 ran")
		left, visible := r.server.Messages(r.name), 0
		for _, m := range left {
			if !m.InFlight && !m.VisibleAt.After(time.Now()) {
				visible++
			}
		}
		if paid := len(r.payments()); paid+len(left) != 10_000 || visible > 2*paid {
			t.Errorf("got %d payments and %d messages, %d of them visible; want only the next portion visible",
				paid, len(left), visible)
		}
	})
}
