package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/admin"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// killed runs a worker until the given number of handlers block on the channel, and then cuts off all its calls. Call
// end before the bubble ends.
func (r *rig) killed(at chan struct{}, handlers int, after time.Duration) (end func()) {
	r.T.Helper()
	dead, plug := r.startPlugged()
	elapse(after)
	if got := dead.Health().Running; got != handlers {
		r.T.Fatalf("%d handlers run before the kill, want %d", got, handlers)
	}
	plug.pull()
	close(at)
	dead.Cancel()
	return func() { r.T.Logf("the killed worker ended with %v", <-dead.Done) }
}

// listed are the operations that need attention.
func listed(t *testing.T, l *dedupe.Ledger) (keys []dedupe.Key) {
	t.Helper()
	for page := ""; ; {
		got, err := ledgertest.Engine(l).List(t.Context(), store.Query{Attention: true, Page: page, Limit: 10})
		if err != nil {
			t.Fatal(err)
		}
		for _, rec := range got.Records {
			keys = append(keys, rec.Key)
		}
		if page = got.Next; page == "" {
			return keys
		}
	}
}

// LIF-03: a handler asks its bank, exceeds its deadline and is killed. Whether it may run again is each handler's own
// choice. Where it may not, its message is put aside with the reason, its record is listed, and after a redrive the
// answer of the bank is its outcome.
func TestLIF03_KilledHandlerInTheCloud(t *testing.T) {
	basetest.SkipIfShort(t)
	for _, mode := range []store.Mode{store.Rerun, store.RerunUnlessBegun, store.NoRerun} {
		t.Run(mode.String(), func(t *testing.T) {
			inCloud(t, func(t *testing.T, r *rig) {
				b, at := newBank(), make(chan struct{})
				r.Config.Recovery, r.Config.PendingBound = inMode(mode), time.Hour
				r.Call(func(ctx context.Context, key string, _ order) (string, error) {
					return b.call(ctx, key, func() error {
						if r.Ran("k") > 1 {
							return nil
						}
						<-at
						return context.DeadlineExceeded
					})
				})
				r.cloud.keyed("k", `{"amount":1}`)
				defer r.killed(at, 1, 5*time.Second)()
				w := r.Start()
				elapse(2 * time.Hour)
				w.Stop()
				if mode == store.Rerun { // at least once
					r.WantRuns("k", 2)
					b.wantEffects(t, "k", 2)
					r.cloud.wantState(keyOf("k"), store.StateCompleted)
					r.cloud.wantEmpty()
					return
				}
				r.WantRuns("k", 1)
				r.cloud.wantState(keyOf("k"), store.StateUnknown)
				d := r.cloud.wantDead(deadletter.Pending, `{"amount":1}`)
				if !strings.Contains(d.Attributes["Claimonce-History"], `"state":"unknown"`) {
					t.Errorf("the dead letter says %v, want the state", d.Attributes)
				}
				if got := listed(t, w.Ledger()); !slices.Equal(got, []dedupe.Key{keyOf("k")}) {
					t.Errorf("listed %v, want the unknown one", got)
				}

				r.Config.Recovery = b.lookUp(maxLatency)
				ledgertest.Tuning(&r.Config.Ledger).ListEvery = 0 // The default.
				w = r.Start()
				// The workers together read the list once a minute.
				elapse(90 * time.Second)
				if mode == store.NoRerun { // The record's own mode leaves it to a person.
					seen := r.cloud.wantState(keyOf("k"), store.StateUnknown)
					_, err := admin.Resolve(t.Context(), w.Ledger(), seen, "ann", "paid", store.StateCompleted, nil)
					if err != nil {
						t.Fatal(err)
					}
				}
				r.cloud.wantState(keyOf("k"), store.StateCompleted)
				r.cloud.redrive()
				elapse(time.Minute)
				w.Stop()
				r.WantRuns("k", 1)
				b.wantEffects(t, "k", 1)
				r.cloud.wantEmpty()
				if got := listed(t, w.Ledger()); len(got) != 0 {
					t.Errorf("listed %v, want nobody alarmed any more", got)
				}
			})
		})
	}
}

// LIF-01: a worker dies between claim and completion. Its record keeps others off for the lease, not for the window,
// and the message is neither lost nor deleted meanwhile.
func TestLIF01_KilledWorker(t *testing.T) {
	for _, mode := range []store.Mode{store.Rerun, store.NoRerun} {
		t.Run(mode.String(), func(t *testing.T) {
			inCloud(t, func(t *testing.T, r *rig) {
				r.Config.Recovery = inMode(mode)
				r.Config.Ledger.Lease, r.Config.Ledger.Window = 30*time.Second, 72*time.Hour
				r.Config.AcceptShortWindow = "a test"
				defer r.killedInRun(1, "k", 2*time.Second)()
				r.WantRuns("k", 1)
				w := r.Start()
				elapse(10 * time.Second) // the lease runs
				r.cloud.wantState(keyOf("k"), store.StateInProgress)
				r.WantRuns("k", 1)
				if len(r.cloud.left()) != 1 {
					t.Error("the message is gone while its outcome is open")
				}
				elapse(3 * time.Minute)
				w.Stop()
				if mode == store.NoRerun {
					r.WantRuns("k", 1)
					r.cloud.wantState(keyOf("k"), store.StateUnknown)
					if len(r.cloud.left()) != 1 || len(r.cloud.letters()) != 0 {
						t.Error("want the message kept until its outcome is resolved")
					}
					return
				}
				r.WantRuns("k", 2)
				r.cloud.wantState(keyOf("k"), store.StateCompleted)
				r.cloud.wantEmpty()
			})
		})
	}
}

// A run that lasted for long keeps its message away no longer than a short one, once its worker is gone.
func TestKilledWorkerAfterALongRun(t *testing.T) {
	basetest.SkipIfShort(t)
	for name, c := range map[string]struct {
		visibility    string
		lease, within time.Duration
		run           int
	}{
		"as localstack/setup makes the queue":     {"60", time.Minute, 3 * time.Minute, 1},
		"the message is back long before a lease": {"30", 5 * time.Minute, 15 * time.Minute, 1},
		"it had failed some times before":         {"30", 5 * time.Minute, 15 * time.Minute, 4},
	} {
		t.Run(name, func(t *testing.T) {
			inCloud(t, func(t *testing.T, r *rig) {
				attributes := map[string]string{"VisibilityTimeout": c.visibility}
				_, err := r.cloud.sqs.SetQueueAttributes(t.Context(),
					&sqs.SetQueueAttributesInput{QueueUrl: &r.cloud.queue, Attributes: attributes})
				if err != nil {
					t.Fatal(err)
				}
				r.Config.Recovery, r.Config.Ledger.Lease = dedupe.AtLeastOnce(), c.lease
				defer r.killedInRun(c.run, "k", 45*time.Minute)()
				w := r.Start()
				defer w.Stop()
				elapse(c.within)
				r.WantRuns("k", c.run+1)
				r.cloud.wantState(keyOf("k"), store.StateCompleted)
				r.cloud.wantEmpty()
			})
		})
	}
}

// killedInRun sends a message and kills its worker in its nth run; those before fail, later ones succeed.
func (r *rig) killedInRun(n int, id string, after time.Duration) (end func()) {
	r.T.Helper()
	at := make(chan struct{})
	r.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
		switch run := r.Ran(id); {
		case run < n:
			return "", errPlain
		case run == n:
			<-at
			return "never heard of", nil
		}
		return "done", nil
	}
	r.cloud.keyed(id, `{"amount":1}`)
	return r.killed(at, 1, after)
}

// startPlugged starts a worker whose connection can be cut.
func (r *rig) startPlugged() (*worker, *plug) {
	r.T.Helper()
	c := r.cloud
	defer func() { r.cloud = c }()
	own, p := c.plugged()
	r.cloud = own
	return r.Start(), p
}

// LIF-18: A is cut off past its lease; B takes over and completes; then A wakes and does all its bookkeeping.
func TestLIF18_StalledWorkerWakesAfterATakeover(t *testing.T) {
	inCloud(t, func(t *testing.T, r *rig) {
		var mu sync.Mutex
		var fences []int64
		var noted dedupe.Note
		r.Config.Ledger.Observe = func(_ context.Context, o dedupe.Observation) {
			mu.Lock()
			defer mu.Unlock()
			noted |= o.Note
		}
		woken := make(chan struct{})
		r.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			mu.Lock()
			fences = append(fences, op.Fence())
			attempt := len(fences)
			mu.Unlock()
			if attempt == 1 {
				<-woken // ignores its context, as a stopped process does
				return "RA", nil
			}
			return "RB", nil
		}
		id := r.cloud.keyed("k", `{"amount":1}`)
		a, plug := r.startPlugged()
		elapse(time.Second)
		plug.pull()
		b := r.Start()
		elapse(5 * time.Minute)
		r.cloud.wantState(keyOf("k"), store.StateCompleted)
		plug.put()
		close(woken)
		elapse(time.Minute)
		a.Stop()
		b.Stop()
		rec := r.cloud.wantState(keyOf("k"), store.StateCompleted)
		if rec.Result == nil || string(rec.Result.Body) != `"RB"` {
			t.Errorf("the result is %+v, want B's", rec.Result)
		}
		if len(fences) != 2 || fences[1] <= fences[0] {
			t.Errorf("fences %v, want them to rise", fences)
		}
		if noted&dedupe.NoteEffectByLostOwner == 0 || noted&dedupe.NoteAbandoned == 0 {
			t.Errorf("notes %b, want the abandoned run and the effect by a lost owner observed", noted)
		}
		var lost bool
		for _, e := range r.Told(id) {
			if errors.Is(e.Err, dedupe.ErrLeaseLost) {
				lost = true
				if e.Disposition != queue.Abandoned {
					t.Errorf("told %+v, want it left alone", e)
				}
			}
		}
		if !lost {
			t.Errorf("told %+v, want A to say that its lease was lost", r.Told(id))
		}
		r.cloud.wantEmpty()
	})
}

// Three workers suffer every kind of fault on the real adapter and store. Each key still takes effect once.
func TestCloudRandomFaults(t *testing.T) {
	for seed := range basetest.Seeds(t, basetest.SeedCount(1, 4)) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			inCloud(t, func(t *testing.T, r *rig) {
				const keys = 30
				w := &workertest.World{Dice: workertest.NewDice(seed)}
				r.Handle = w.Handle
				r.Config.Workers = 4
				r.Config.Drain, r.Config.Ledger.AttemptBound = 5*time.Second, 1000
				ledgertest.Tuning(&r.Config.Ledger).StopTimeout = workertest.LongStopTimeout
				for i := range keys * 3 {
					r.cloud.keyed(fmt.Sprint("k", i%keys), `{"amount":1}`)
				}
				chance := func(f awstest.Fault, p float64) {
					f.Match = func(awstest.Call) bool { return w.Dice.Roll(p) }
					r.cloud.server.Inject(f)
				}
				workers := []*worker{r.Start(), r.Start(), r.Start()}
				elapse(time.Second)
				for _, op := range []string{
					"PutItem", "GetItem", "ReceiveMessage", "DeleteMessageBatch", "ChangeMessageVisibilityBatch",
				} {
					chance(awstest.FailBefore(op, 500, "InternalServerError"), 0.1)
					chance(awstest.DropAnswer(op), 0.1)
					chance(awstest.Throttle(op), 0.1)
					chance(awstest.Delay(op, 50*time.Millisecond, 50*time.Millisecond), 0.3)
				}
				for i := range 8 {
					elapse(w.Dice.UpTo(20 * time.Second))
					workers[i%3].Stop()
					workers[i%3] = r.Start()
				}
				elapse(2 * time.Hour)
				for _, w := range workers {
					w.Stop()
				}
				r.cloud.wantEmpty()
				for i := range keys {
					if n := w.Effects.Count(fmt.Sprint("k", i)); n != 1 {
						t.Errorf("k%d took effect %d times, want once", i, n)
					}
				}
			})
		})
	}
}

// DDB-01 with messages to send: answers to completion and dispatch are lost; one run, and every message with one id.
func TestDDB01_LostAnswersOfAnOperationThatSends(t *testing.T) {
	inCloud(t, func(t *testing.T, r *rig) {
		var out workertest.Sender
		r.Config.Ledger.Sender, r.Handle = outbox.SendFunc(out.Send), workertest.Replies
		drop := awstest.DropAnswer("PutItem")
		drop.Times = 8
		drop.Match = func(c awstest.Call) bool { return strings.Contains(string(c.Body), `"completed"`) }
		r.cloud.server.Inject(drop)
		r.cloud.keyed("k", `{"amount":1}`)
		r.Work(10 * time.Minute)
		r.WantRuns("k", 1)
		r.cloud.wantState(keyOf("k"), store.StateCompleted)
		ids := out.IDs()
		if len(ids) == 0 || ids[0] != ids[len(ids)-1] {
			t.Errorf("sent %q, want one id", ids)
		}
		r.cloud.wantEmpty()
	})
}

// LIF-01 with a reconciler: a worker that is killed in mid-handler leaves an outcome that is asked for, and the next
// delivery goes on with the bank's answer.
func TestLIF01_KilledWorkerIsReconciled(t *testing.T) {
	inCloud(t, func(t *testing.T, r *rig) {
		b := newBank()
		r.Config.Recovery, r.Handle = b.lookUp(maxLatency), b.pay
		_, _ = b.payThen(t.Context(), r.claimed("k"), func() error { return errPlain }) // Nobody records this end.
		r.cloud.keyed("k", `{"amount":1}`)
		r.Work(time.Hour)
		r.WantRuns("k", 1)
		b.wantEffects(t, "k", 1)
		rec := r.cloud.wantState(keyOf("k"), store.StateCompleted)
		if rec.Result == nil || string(rec.Result.Body) != `"found"` {
			t.Errorf("the result is %+v, want the bank's", rec.Result)
		}
		r.cloud.wantEmpty()
	})
}
