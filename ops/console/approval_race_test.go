package console_test

import (
	"context"
	"fmt"
	"html"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/ops/admin"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/console"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// Several operators review bob's proposal at once, each on a replica of their own, whose calls are randomly delayed and
// sometimes fail. Every delay is in fake time, so a seed always produces the same order of calls.
func TestNoActionIsAppliedIfSomebodyWasToldThatItWasStopped(t *testing.T) {
	t.Parallel()
	seeds := uint64(200)
	if testing.Short() {
		seeds = 30
	}
	var applied, stopped atomic.Int64
	t.Cleanup(func() {
		t.Logf("%d actions were applied, and %d were reported as stopped", applied.Load(), stopped.Load())
		if total := applied.Load() + stopped.Load(); total > 10 && (applied.Load() == 0 || stopped.Load() == 0) {
			t.Error("the races always had the same winner")
		}
	})
	for seed := range seeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			withConsole(t, func(t *testing.T, w *testEnv) {
				r := approvalRace{w: w, rng: rand.New(rand.NewPCG(seed, 0)), isRedrive: seed%2 == 1}
				switch isApplied, told := r.run(t); {
				case isApplied && told != "":
					t.Errorf("the action was applied, although %s was told that it had been stopped", told)
				case isApplied:
					applied.Add(1)
				case told != "":
					stopped.Add(1)
				}
			}, requireApproval)
		})
	}
}

type approvalRace struct {
	w         *testEnv
	rng       *rand.Rand
	isRedrive bool
}

type racingClick struct {
	user, button string
	page         consoletest.BrowserPage
}

// run returns whether the proposed action was applied, and who, if anybody, was told that it had been stopped.
func (r approvalRace) run(t *testing.T) (isApplied bool, told string) {
	var isRacing atomic.Bool
	clicks := r.loadPages(func() *testEnv {
		network := &flakyNetwork{seed: r.rng.Uint64(), isRacing: &isRacing}
		return r.w.Replica(network.connect)
	})
	isRacing.Store(true)
	responses := make([]string, len(clicks))
	var wg sync.WaitGroup
	for i, click := range clicks {
		delay := time.Duration(r.rng.Int64N(int64(4 * maxCallDelay)))
		if !strings.HasPrefix(click.button, "Approve") && r.rng.IntN(2) == 0 {
			delay *= 5 // Some operators object only after the approval has ended.
		}
		wg.Go(func() {
			time.Sleep(delay)
			responses[i] = html.UnescapeString(click.page.Submit(click.button, "reason=checked").Body)
		})
	}
	wg.Wait()
	isRacing.Store(false)
	for i, response := range responses {
		if saysStopped(response) {
			told = clicks[i].user
		}
	}
	basetest.WantEqual(t, "applied more than once", r.w.Store.Writes.Load()+int64(len(r.w.Queue.Sent)) > 1, false)
	if r.isRedrive {
		return len(r.w.Queue.Sent) > 0, told
	}
	return r.w.LoadRecord("order-17").State == store.StateRetryable, told
}

func saysStopped(page string) bool {
	has := func(text string) bool { return strings.Contains(page, text) }
	isStopped := has(textStopped) || has("Proposed, in conflict") || has("the proposal is closed (")
	return isStopped && !has("may have been carried out")
}

// loadPages makes bob's proposal, and opens the pages of one or two approvers and of some operators who object.
func (r approvalRace) loadPages(newReplica func() *testEnv) (clicks []racingClick) {
	if r.isRedrive {
		holder := newReplica()
		proposeRedriveAs(holder, "bob")
		clicks = append(clicks, racingClick{"cy", "Approve and redrive", previewRedriveAs(holder, "cy")})
	} else {
		proposeRetry(r.w)
		for _, user := range []string{"cy", "dee"}[:1+r.rng.IntN(2)] {
			clicks = append(clicks, racingClick{user, "Approve", openAs(newReplica(), user)})
		}
	}
	objections := []racingClick{
		{"ann", "Reject", openAs(newReplica(), "ann")},
		{"bob", "Withdraw", openAs(newReplica(), "bob")},
		{"eve", "Propose", openAs(newReplica(), "eve").Click(allDone)},
	}
	for _, i := range r.rng.Perm(len(objections))[:1+r.rng.IntN(len(objections))] {
		clicks = append(clicks, objections[i])
	}
	return clicks
}

const maxCallDelay = 100 * time.Millisecond

// A flakyNetwork connects one replica to the audit trail and the queue. A call that fails may have taken effect.
type flakyNetwork struct {
	audit.Reader
	admin.Queue
	seed     uint64
	isRacing *atomic.Bool
}

// random depends only on the seed and the fake clock, because a replica makes some calls concurrently.
func (n *flakyNetwork) random() *rand.Rand {
	return rand.New(rand.NewPCG(n.seed, uint64(time.Now().UnixNano())))
}

func (n *flakyNetwork) connect(cfg *console.Config) {
	n.Reader, n.Queue = cfg.Client.AuditReader, cfg.Client.Queues["refund"]
	cfg.Client.AuditReader, cfg.Client.Queues = n, map[string]admin.Queue{"refund": n}
	travel := func(*audit.Entry) error { return n.travel(40) }
	withSink(interceptedSink{before: travel, after: travel})(cfg)
	slowClock(time.Duration(n.random().Int64N(int64(time.Minute))))(cfg)
}

// travel delays a request or a response, and loses one in every oneIn.
func (n *flakyNetwork) travel(oneIn int) error {
	if !n.isRacing.Load() {
		return nil
	}
	rng := n.random()
	time.Sleep(time.Duration(1 + rng.Int64N(int64(maxCallDelay))))
	if rng.IntN(oneIn) == 0 {
		return consoletest.ErrDown
	}
	return nil
}

func (n *flakyNetwork) HistoryByHash(ctx context.Context, tenant, operation, hash string) ([]audit.Entry, error) {
	if err := n.travel(40); err != nil {
		return nil, err
	}
	entries, _ := n.Reader.HistoryByHash(ctx, tenant, operation, hash) // The trail is in memory.
	return entries, n.travel(40)
}

func (n *flakyNetwork) OpenRedriver(ctx context.Context) (*admin.Redriver, error) {
	redriver, err := n.Queue.OpenRedriver(ctx)
	if err != nil {
		return nil, err
	}
	send := redriver.Send
	redriver.Send = func(ctx context.Context, m *queue.Message) error {
		if err := send(ctx, m); err != nil {
			return err
		}
		return n.travel(2)
	}
	return redriver, nil
}
