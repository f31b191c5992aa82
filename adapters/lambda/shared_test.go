package onlambda_test

import (
	"context"
	"sync"
	"testing"
	"time"

	onlambda "github.com/claimonce/claimonce/adapters/lambda"
	"github.com/claimonce/claimonce/store"
)

// On Lambda Managed Instances, one process serves several invocations at a time.
func TestAnOverrunLetsTheOtherInvocationsOfItsProcessFinish(t *testing.T) {
	t.Parallel()
	for _, who := range []string{"handler", "finder"} {
		t.Run(who, func(t *testing.T) {
			t.Parallel()
			inBubble(t, "refunds", func(t *testing.T, r *rig) {
				hang := func(context.Context) error { <-time.After(time.Hour); return nil }
				r.before = func(ctx context.Context, id string) error {
					if id != "overruns" {
						return takes(20*time.Second)(ctx, id)
					}
					if who == "handler" {
						return hang(ctx)
					}
					return errBank
				}
				exits := make(chan error, 10)
				f := onlambda.Exiting(func(why error) { exits <- why }, &r.stdout, r.config())
				r.send("overruns")
				if who == "finder" {
					r.asked = hang
					r.deliver(mapping{}, f, r.receive(1))
					<-time.After(10 * time.Minute)
				}

				var all sync.WaitGroup
				event := r.event(r.receive(1))
				all.Go(func() { wantError(t, r.invoke(f, event), "1 of 1 messages will come back") })
				for _, id := range []string{"during", "afterwards"} {
					<-time.After(16 * time.Second)
					r.send(id)
					event := r.event(r.receive(1))
					all.Go(func() {
						err := r.invoke(f, event)
						if err != nil || r.state(id) != store.StateCompleted || len(exits) > 0 {
							t.Errorf("%s: got %v and %d exits, want a completed refund first", id, err, len(exits))
						}
					})
				}
				all.Wait()

				<-time.After(time.Minute)
				if len(exits) != 1 {
					t.Fatalf("got %d exits of the idle process, want 1", len(exits))
				}
				wantError(t, <-exits, "a "+who+" of refund")
				<-time.After(2 * time.Hour)
				if got := r.state("overruns"); who == "handler" && got != store.StateCompleted {
					t.Errorf("got %v in a process that has lived on, want the late success recorded", got)
				}
			})
		})
	}
}
