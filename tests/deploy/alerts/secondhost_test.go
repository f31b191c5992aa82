//go:build long

package alerts_test

import (
	"context"
	"net"
	"net/http/httptrace"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe/reconcile"
)

// callsTwoHosts returns a handler whose marked refunds are paid and then booked in the same step. It calls the hooks of
// net/http itself, so that it needs no server.
func callsTwoHosts(w *harness) consumer.Handler {
	return consumer.Call(func(ctx context.Context, _ string, r refund) (string, error) {
		w.paid.Store(r.ID, true)
		if r.Fault != "" {
			trace := httptrace.ContextClientTrace(ctx)
			trace.GotConn(httptrace.GotConnInfo{Conn: struct{ net.Conn }{}})
			trace.WroteHeaderField("Host", []string{"bank.test"})
			trace.GetConn("books.test:443")
		}
		return "re_" + r.ID, ctx.Err()
	})
}

func TestOneRequestToASecondHostPagesAtOnce(t *testing.T) {
	t.Parallel()
	for on, platform := range platforms {
		t.Run(platform, func(t *testing.T) {
			t.Parallel()
			rec := record(t, on, scenario{
				prepare: func(w *harness) {
					w.recovery, w.handler = reconcile.Lookup(2*time.Minute, w.findPaid), callsTwoHosts(w)
				},
				begin: func(w *harness) { w.send(1, "acme", "books") },
			}, row{}, 15)
			wantAlarm(t, rec, failingAlarm, 2)
			if on != onLambda && *promtool != "" {
				evaluate(t, rec, noPageUntil(warmUp), pages("ClaimonceOperationsFailing", warmUp+3, rec.minutes))
			}
		})
	}
}
