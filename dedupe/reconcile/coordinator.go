package reconcile

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/claimonce/claimonce/internal/stdext/backoff"
	"github.com/claimonce/claimonce/store"
)

// Every worker process runs a reconciler, but only one needs to search the table for stuck operations. This file elects
// that leader, with a lease in a shared record: the checkpoint. The leader runs two passes:
//   - The list pass polls two index queries ("the lists"): the records that wait for a lookup, a redelivery or an
//     operator, and the records with unsent outbox messages.
//   - The scan pass slowly reads the whole table for stuck records that are on neither list, such as a dead worker's.
//
// The leader saves each pass's position and backlog counts in the checkpoint. The other processes read those counts for
// their own metrics. The election only saves reads: two leaders at once are safe.
//
// Many functions take two contexts. Nothing new starts after ctx has ended. Work that has started runs on workCtx,
// which ends later, so that a shutdown does not waste a lookup.

// These are multiples of the poll interval, by default a minute. They are short enough that, if the leader crashes,
// another process counts the stuck records before the metrics turn stale (maxBacklogAge).
const (
	startJitterIntervals     = 1.0 / 60 // at most, so that a fleet that starts at once does not race for the lease
	leaseRenewIntervals      = 1.25     // between two saves, unless new backlog counts cause one earlier
	checkpointRetryIntervals = 0.25     // after the checkpoint has failed
	followerPollIntervals    = 2        // between two reads of the checkpoint by a process without the lease
	standalonePollIntervals  = 3        // between two readings of the lists without a usable checkpoint
	// minTermIntervals pass before a leader lets others take the lease because its scan, its lookups or its publishing
	// of outbox messages fail. The cause may be common to all processes, and each new leader must load the records on
	// the lists again.
	minTermIntervals = 5
)

const (
	// maxCheckpointAttempts is how often the checkpoint must fail before a process works alone. A throttled table fails
	// for all processes, and a scan by each would throttle it more.
	maxCheckpointAttempts = 3
	// releaseTimeout bounds the last write of a stopping process.
	releaseTimeout = 2 * time.Second
)

func (r *Reconciler) scaledPollInterval(n float64) time.Duration {
	return time.Duration(n * float64(r.pollInterval()))
}

// A passCoordinator is one call of Run or RunOnce. It takes the checkpoint's lease, and then leads: it runs the list
// pass and the scan pass, and saves their progress. Each of these three has a goroutine, and none waits for another.
type passCoordinator struct {
	*Reconciler

	checkpoint *sharedCheckpoint
	isRunOnce  bool      // the call is RunOnce
	deadline   time.Time // when RunOnce stops starting work, or zero

	inFlight sync.WaitGroup // work on records, which may outlast the pass that started it
}

// startDelayQueueWorkers processes the records that this process has scheduled in memory for a later check, with or
// without the lease. drain waits until no work is due or running.
func (pc *passCoordinator) startDelayQueueWorkers(ctx, workCtx context.Context) (drain func()) {
	draining := make(chan struct{})
	for _, r := range pc.operationReconcilers {
		pc.inFlight.Go(func() { r.processDelayQueue(ctx, workCtx, draining) })
	}
	return func() {
		close(draining)
		pc.inFlight.Wait()
	}
}

// run leads whenever it gets the lease, until ctx ends.
func (pc *passCoordinator) run(ctx, workCtx context.Context) {
	failures := 0
	for pause := backoff.FullJitter(pc.scaledPollInterval(startJitterIntervals)); backoff.Sleep(ctx, pause); {
		wait, err := pc.acquireLease(ctx)
		pc.reportError(ctx, err)
		failures++
		if err == nil {
			failures = 0
		}
		pause = backoff.AddJitter(pc.scaledPollInterval(followerPollIntervals))
		switch {
		case wait > 0: // The jitter keeps the fleet from racing for a lease that ends.
			pause = min(pause, wait+backoff.EqualJitter(pc.pollInterval()/2))
		case err != nil && failures < maxCheckpointAttempts:
			pause = backoff.EqualJitter(pc.scaledPollInterval(checkpointRetryIntervals))
			continue
		default:
			pc.setFollowing(false)
			_ = pc.runAsLeader(ctx, workCtx) // The passes have reported their errors, and an unreleased lease runs out.
			failures = 0
		}
		pc.setFollowing(true)
	}
}

// setFollowing tells each operation's reconciler whether another process leads. A follower whose lookups keep failing
// lets the leader retry them first.
func (pc *passCoordinator) setFollowing(following bool) {
	for _, r := range pc.operationReconcilers {
		r.isFollower.Store(following)
		if !following { // Earlier failures are no reason to give up a new lease.
			r.failedLookups.Store(0)
			r.failedSends.Store(0)
		}
	}
}

// runOnce leads until both passes have ended. If another process leads, it only reads the lists.
func (pc *passCoordinator) runOnce(ctx, workCtx context.Context) error {
	// Without a scan and without a deadline, a call leaves no unfinished work for the next one to resume.
	needsCheckpoint := pc.firstOperationReconciler().cfg.ScanInterval != NeverScan || !pc.deadline.IsZero()
	if needsCheckpoint {
		limited, cancel := withDeadlineFraction(ctx, pc.deadline, 1, 2) // The lists can be read without the checkpoint.
		defer cancel()
		if wait, err := pc.acquireLease(limited); wait == 0 {
			return errors.Join(err, pc.runAsLeader(ctx, workCtx))
		}
	}
	_, err := pc.newListPass(pc.checkpoint.state.Lists).run(ctx, workCtx)
	return err
}

// acquireLease copies the checkpoint's counts to this process's Backlog, and takes the lease.
// If another process has it, wait says for how long.
func (pc *passCoordinator) acquireLease(ctx context.Context) (wait time.Duration, _ error) {
	c := pc.checkpoint
	if _, err := c.load(ctx); err != nil {
		return 0, err
	}
	pc.setBacklogFromList(c.state.Lists.LastCount)
	pc.setBacklogFromScan(c.state.Scan.LastCount)
	// Respect another process's lease. Only Run takes one early, if its holder has offered it: see shouldYieldLease.
	if left := c.otherLeaseRemaining(); left > 0 && (pc.isRunOnce || !c.state.Lease.Preemptible) {
		return left, nil
	}
	next := c.state
	next.Lease = c.newLease(pc.renewInterval(0), pc.isRunOnce)
	err := c.save(ctx, next)
	if errors.Is(err, store.ErrConflict) {
		// Another process was quicker, and will soon save backlog counts.
		return pc.scaledPollInterval(startJitterIntervals), nil
	}
	return 0, err
}

// renewInterval returns the longest pause between two saves. Run begins with short pauses, and so with short leases.
// Otherwise, in a crash loop, each leader would die before its first save, and leave a long lease that blocks its
// successors.
func (pc *passCoordinator) renewInterval(leadingFor time.Duration) time.Duration {
	if pc.isRunOnce {
		return pc.scaledPollInterval(leaseRenewIntervals)
	}
	return min(max(leadingFor, pc.scaledPollInterval(checkpointRetryIntervals)),
		pc.scaledPollInterval(leaseRenewIntervals))
}

// A leaderTerm is the time for which a coordinator leads.
type leaderTerm struct {
	*passCoordinator

	startedAt    time.Time
	lists        *attentionListPass
	scan         *tableScanPass
	countUpdated chan struct{} // the list pass has news for the other processes
}

// runAsLeader runs the passes from the checkpoint, until they end or another process takes the lease.
// If the checkpoint fails, it works on alone.
func (pc *passCoordinator) runAsLeader(ctx, workCtx context.Context) error {
	t := &leaderTerm{
		passCoordinator: pc, startedAt: time.Now(), countUpdated: make(chan struct{}, 1),
		lists: pc.newListPass(pc.checkpoint.state.Lists), scan: pc.newScanPass(pc.checkpoint.state.Scan),
	}
	leading, stepDown := context.WithCancel(ctx)
	defer stepDown()
	var err error
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if pc.isRunOnce {
			err = t.listAndScanOnce(ctx, leading, workCtx)
		} else {
			t.listAndScanForever(leading, workCtx)
		}
	}()
	if lost := t.renewLeaseLoop(ctx, ended); lost {
		stepDown()
		<-ended
		return err
	}
	return errors.Join(err, t.releaseLease(workCtx))
}

// listAndScanForever is the work of Run.
func (t *leaderTerm) listAndScanForever(ctx, workCtx context.Context) {
	var scanning sync.WaitGroup
	defer scanning.Wait()
	scanning.Go(func() { t.scan.loop(ctx) })
	t.pollLists(ctx, workCtx, 0, ctx.Done())
}

// listAndScanOnce is the work of RunOnce. Only the scan needs the lease. During a long scan, the lists are read again.
func (t *leaderTerm) listAndScanOnce(ctx, leading, workCtx context.Context) error {
	var scanErr error
	scanned := make(chan struct{})
	go func() {
		defer close(scanned)
		scanErr = t.scan.run(leading)
	}()
	pause, listErr := t.lists.run(ctx, workCtx)
	t.pollLists(ctx, workCtx, pause, scanned)
	return errors.Join(listErr, scanErr)
}

// pollLists runs the list pass after the pause, and then again and again until stop is closed.
func (t *leaderTerm) pollLists(ctx, workCtx context.Context, pause time.Duration, stop <-chan struct{}) {
	for {
		// Without the lease, every process of the fleet may be polling, so each polls less often.
		if !t.checkpoint.holdsLease() {
			pause = max(pause, t.scaledPollInterval(standalonePollIntervals))
		}
		select {
		case <-stop:
			return
		case <-time.After(pause):
		}
		var err error
		pause, err = t.lists.run(ctx, workCtx)
		t.reportError(ctx, err)
		select {
		case t.countUpdated <- struct{}{}:
		default:
		}
	}
}

// renewLeaseLoop saves the checkpoint until the passes have ended, or another process has taken the lease.
func (t *leaderTerm) renewLeaseLoop(ctx context.Context, ended <-chan struct{}) (lost bool) {
	pause := t.renewInterval(0)
	for {
		select {
		case <-ended:
			return false
		case <-t.countUpdated:
		case <-time.After(pause):
		}
		taken, err := t.checkpoint.load(ctx)
		if taken {
			return true
		}
		pause = t.renewInterval(time.Since(t.startedAt))
		if err == nil {
			err = t.saveCheckpoint(ctx, t.checkpoint.newLease(pause, t.shouldYieldLease()))
		}
		if !errors.Is(err, store.ErrConflict) { // The next load shows who has written.
			t.reportError(ctx, err)
		}
		// The renewal has failed. Retry soon, while the lease can still be kept.
		if err != nil && t.checkpoint.holdsLease() {
			pause = t.scaledPollInterval(checkpointRetryIntervals)
		}
	}
}

// shouldYieldLease reports whether to mark the lease as Preemptible, which lets another process's Run take it at once.
// A failing leader does so, because the fault may be local, such as bad credentials. RunOnce always does, because it is
// a scheduled job that soon exits, while Run keeps polling.
func (t *leaderTerm) shouldYieldLease() bool {
	unhealthy := t.scan.failures.Load() > 0 || t.Backlog().HungLookups > 0 ||
		slices.ContainsFunc(t.operationReconcilers, (*operationReconciler).lookupsAreFailing) ||
		slices.ContainsFunc(t.operationReconcilers, (*operationReconciler).sendsAreFailing)
	return t.isRunOnce || t.lists.failing.Load() ||
		unhealthy && time.Since(t.startedAt) >= t.scaledPollInterval(minTermIntervals)
}

func (t *leaderTerm) saveCheckpoint(ctx context.Context, l leaderLease) error {
	return t.checkpoint.save(ctx, checkpointState{
		Lists: *t.lists.progress.Load(), Scan: *t.scan.progress.Load(), Lease: l,
	})
}

// releaseLease saves the progress and ends the lease. It does not wait for open lookups, which may hang.
func (t *leaderTerm) releaseLease(ctx context.Context) error {
	if t.checkpoint.state.Lease.Holder != t.checkpoint.holderID { // This process has worked alone.
		return nil
	}
	timeout := releaseTimeout
	if t.isRunOnce { // All of its progress depends on this write.
		timeout = writeTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	save := func() error { return t.saveCheckpoint(ctx, leaderLease{Holder: t.checkpoint.holderID}) }
	err := save()
	// The conflict may be with our own last renewal, if it was written but the shutdown cut off its response.
	if errors.Is(err, store.ErrConflict) {
		if taken, loadErr := t.checkpoint.load(ctx); loadErr == nil && !taken {
			err = save()
		}
	}
	if t.isRunOnce && err != nil && !isPermanentError(err) {
		_, err = retryStoreCall(ctx, save)
	}
	if errors.Is(err, store.ErrConflict) {
		return nil
	}
	return err
}

// withDeadlineFraction returns a context that ends after a share of the time until the deadline.
// A zero deadline means none.
func withDeadlineFraction(
	ctx context.Context, deadline time.Time, parts, of int,
) (context.Context, context.CancelFunc) {
	if deadline.IsZero() {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, time.Until(deadline)/time.Duration(of)*time.Duration(parts))
}
