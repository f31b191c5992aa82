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

	"github.com/claimonce/claimonce/adapters/onlambda"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store/memstore"
)

func TestRealProcessExitsIfHandlerOutlivesInvocation(t *testing.T) {
	t.Parallel()
	const child = "CLAIMONCE_TEST_EXITS"
	if os.Getenv(child) != "" {
		inBubble(t, "refunds", func(t *testing.T, h *harness) {
			h.before = func(context.Context, string) error { <-time.After(time.Hour); return nil }
			h.send("a")
			t.Error("the invocation returned:", h.invoke(onlambda.SQS(h.config()), h.event(h.receive(1))))
		})
		return
	}
	cmd := exec.CommandContext(t.Context(), must(os.Executable()), "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), child+"=1")
	if out, err := cmd.CombinedOutput(); err == nil || !strings.HasPrefix(string(out), "onlambda: exiting because") {
		t.Errorf("got %v and %s, want a nonzero exit with an explanation", err, out)
	}
}

func TestMaximumBatchUsesBoundedConnections(t *testing.T) {
	t.Parallel()
	inBubble(t, "refunds", func(t *testing.T, h *harness) {
		h.before, h.change = takes(time.Second), func(c *consumer.Config) { c.Store = memstore.New() }
		h.send(numbered(10_000)...)
		event := h.event(h.receive(10_000))
		<-time.After(time.Minute)
		var open atomic.Int32
		h.server.Inject(awstest.Fault{Before: func(context.Context, awstest.Call) {
			if n := open.Add(1); n == 200 {
				t.Error("got 200 concurrent calls, want fewer")
			}
			<-time.After(20 * time.Millisecond)
			open.Add(-1)
		}})
		wantError(t, h.invoke(h.process(), event), "of 10000 messages will be retried (0 ran")
		left, visible := h.server.Messages(h.name), 0
		for _, m := range left {
			if !m.InFlight && !m.VisibleAt.After(time.Now()) {
				visible++
			}
		}
		if paid := len(h.payments()); paid+len(left) != 10_000 || visible > 2*paid {
			t.Errorf("got %d payments and %d messages, %d of them visible; want only the next batch visible",
				paid, len(left), visible)
		}
	})
}
