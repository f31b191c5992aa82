package main

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
)

// The story of a renamed queue: an unknown refund names the old source, and each remedy of the advice resolves it.
func TestARecordOfARenamedSourceIsResolvedAsAdvised(t *testing.T) {
	const old = "the queue old-refunds"
	for name, remedy := range map[string]func(*shop, *string){
		"redrive": func(s *shop, _ *string) {
			s.does("redrive --yes "+onSQS, exitRefused)
			s.wantSays("redrive "+onSQS, "waits for the finder of “"+old+"”", "asks the same provider")
			for _, format := range []string{"", " --json"} { // This is the preview that the person confirms.
				s.wantSays("redrive --refused "+onSQS+format, "the finder of “"+old+"” goes to “refunds”",
					"only if the finder of “refunds” asks the same provider")
			}
			s.does("redrive --refused --yes "+onSQS, 0)
		},
		"send again": func(s *shop, _ *string) { s.send("order-1") },
		"the pasted line": func(s *shop, source *string) {
			_, line, _ := strings.Cut(s.does("inspect order-1 -o refund -t acme", 0), "\n  Source: ")
			if _, err := fmt.Sscanf(line, "%q,", source); err != nil {
				s.t.Fatalf("got %q and %v, want a line of Go", line, err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			onCall(t, func(t *testing.T, r *rig) {
				s, source, payments := openShop(r), old, 0
				pay := func(context.Context, string, any) (string, error) {
					payments++
					return "", errReset
				}
				find := func(context.Context, reconcile.Question) (string, bool, error) { return "re_1", true, nil }
				recovery := ledgertest.Marked() // The old worker is shut down before it asks.
				s.change = func(c *consumer.Config) {
					c.Handler, c.Recovery, c.Ledger.Source = consumer.Call(pay), recovery, source
				}
				s.send("order-1")
				s.work(10 * time.Minute)
				consoletest.Equal(t, "dead letters", s.dead(), 1)

				source = "" // The new worker takes its queue's name.
				recovery = reconcile.LookUp(time.Minute, find)
				s.work(10 * time.Minute)
				s.wantState(keyOf("order-1"), store.StateUnknown)
				s.wantSays("list --attention", "SOURCE", old)
				s.wantSays("list --attention --json", `"source":"`+old+`"`)
				s.wantSays("inspect order-1 -o refund -t acme", "source  ", "waits for the finder of “"+old+"”")

				remedy(s, &source)
				s.work(10 * time.Minute)
				s.wantState(keyOf("order-1"), store.StateCompleted)
				consoletest.Equal(t, "payments", payments, 1)
			})
		})
	}
}
