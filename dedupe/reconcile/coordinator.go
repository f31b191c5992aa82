package reconcile

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/claimonce/claimonce/internal/std/backoff"
	"github.com/claimonce/claimonce/store"
)

// Every worker process runs a reconciler, but only one needs to search the table for stuck operations. This file elects
// that leader using a lease in a shared record called the checkpoint. The leader runs two passes:
//   - The list pass polls two index queries ("the lists"): the records waiting for a lookup, a redelivery or an
//     operator, and the records with unsent outbox messages.
//   - The scan pass slowly searches the whole table for stuck records that are on neither list, such as those left
//     behind by a dead worker.
//
// The leader saves each pass's position and backlog counts in the checkpoint. The other processes read those counts for
// their own metrics. The election exists only to reduce reads; it is safe to have two leaders at once.
//
// Many functions take two contexts. No new work starts once ctx is done. Work already in progress uses workCtx, which
// is canceled later so that a shutdown does not waste an in-flight lookup.

// These durations are multiples of the poll interval, which defaults to one minute. They are short enough that if the
// leader crashes, another process recounts the stuck records before the metrics go stale (maxBacklogAge).
const (
	startJitterIntervals     = 1.0 / 60 // maximum startup delay; keeps processes from racing for the lease
	leaseRenewIntervals      = 1.25     // time between checkpoint saves, unless new counts trigger one sooner
	checkpointRetryIntervals = 0.25     // delay before retrying a failed checkpoint load or save
	followerPollIntervals    = 2        // time between checkpoint reads in a process that is not the leader
	standalonePollIntervals  = 3        // time between polls of the lists while the checkpoint is unusable
	// minTermIntervals is how long a process must have been leader before it offers up the lease because its scan,
	// lookups or outbox sends are failing. Handing over sooner would be wasteful, since the failure may affect all
	// processes and each new leader has to reload the listed records.
	minTermIntervals = 5
)

const (
	// maxCheckpointAttempts is the number of consecutive checkpoint failures after which a process runs the passes
	// without the lease. It retries first because throttling affects all processes, and would get worse if each started
	// its own scan.
	maxCheckpointAttempts = 3
	// releaseTimeout is the timeout for the final checkpoint write during shutdown.
	releaseTimeout = 2 * time.Second
)

func (r *Reconciler) scaledPollInterval(n float64) time.Duration {
	return time.Duration(n * float64(r.pollInterval()))
}

// A passCoordinator holds the state of one call to Run or RunOnce. After acquiring the checkpoint's lease, it runs the
// list pass, runs the scan pass, and saves their progress. Each of these three tasks has its own goroutine, so they
// don't block one another.
type passCoordinator struct {
	*Reconciler

	checkpoint *sharedCheckpoint
	isRunOnce  bool      // true for RunOnce, false for Run
	deadline   time.Time // when RunOnce stops starting new work; zero if there is no deadline

	inFlight sync.WaitGroup // tracks record processing, which may outlive the pass that started it
}

// startDelayQueueWorkers starts processing each operation's in-memory delay queue, whether or not this process holds
// the lease. The returned function blocks until no work is due or running.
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

// deferSearches delays the searches that fell due since the last call of RunOnce, until this call has polled the
// lists. Otherwise they would look overdue and be skipped, or use up the time that new outcomes and retries need.
func (pc *passCoordinator) deferSearches() {
	for _, r := range pc.operationReconcilers {
		r.queue.deferSearches(time.Now())
	}
}

// runFirstPoll runs the first list pass of RunOnce, and leaves the remaining time to the deferred searches.
func (pc *passCoordinator) runFirstPoll(ctx, workCtx context.Context, lists *attentionListPass) (time.Duration, error) {
	pause, err := lists.run(ctx, workCtx)
	for _, r := range pc.operationReconcilers {
		r.queue.resumeSearches(time.Now())
	}
	return pause, err
}

// run repeatedly tries to acquire the lease and act as leader until ctx is done.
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
		case wait > 0: // The jitter keeps processes from racing for the lease when it expires.
			pause = min(pause, wait+backoff.EqualJitter(pc.pollInterval()/2))
		case err != nil && failures < maxCheckpointAttempts:
			pause = backoff.EqualJitter(pc.scaledPollInterval(checkpointRetryIntervals))
			continue
		default:
			pc.setFollowing(false)
			_ = pc.runAsLeader(ctx, workCtx) // The passes report their own errors, and an unreleased lease expires.
			failures = 0
		}
		pc.setFollowing(true)
	}
}

// setFollowing tells each operation's reconciler whether another process is the leader. A follower whose lookups keep
// failing lets the leader retry them first.
func (pc *passCoordinator) setFollowing(following bool) {
	for _, r := range pc.operationReconcilers {
		r.isFollower.Store(following)
		if !following { // Don't let earlier failures cause a newly acquired lease to be given up.
			r.failedLookups.Store(0)
			r.failedSends.Store(0)
		}
	}
}

// runOnce acts as leader until both passes finish. If another process is the leader, it runs only the list pass.
func (pc *passCoordinator) runOnce(ctx, workCtx context.Context) error {
	// Without a scan and without a deadline, a call leaves no unfinished work for the next one to resume.
	needsCheckpoint := pc.firstOperationReconciler().cfg.ScanInterval != NeverScan || !pc.deadline.IsZero()
	if needsCheckpoint {
		// The lists can be read without the checkpoint.
		acquireCtx, cancel := withDeadlineFraction(ctx, pc.deadline, 1, 2)
		defer cancel()
		if wait, err := pc.acquireLease(acquireCtx); wait == 0 {
			return errors.Join(err, pc.runAsLeader(ctx, workCtx))
		}
	}
	_, err := pc.runFirstPoll(ctx, workCtx, pc.newListPass(pc.checkpoint.state.Lists))
	return err
}

// acquireLease copies the checkpoint's counts to this process's Backlog and tries to acquire the lease. If another
// process holds it, wait is how long to wait before trying again.
func (pc *passCoordinator) acquireLease(ctx context.Context) (wait time.Duration, _ error) {
	c := pc.checkpoint
	if _, err := c.load(ctx); err != nil {
		return 0, err
	}
	pc.setBacklogFromList(c.state.Lists.LastCount)
	pc.setBacklogFromScan(c.state.Scan.LastCount)
	// Respect another process's lease. Only Run may preempt it, and only if the holder allows that (see
	// shouldYieldLease).
	if left := c.otherLeaseRemaining(); left > 0 && (pc.isRunOnce || !c.state.Lease.Preemptible) {
		return left, nil
	}
	next := c.state
	next.Lease = c.newLease(pc.renewInterval(0), pc.isRunOnce)
	err := c.save(ctx, next)
	if errors.Is(err, store.ErrConflict) {
		// Another process won the race and will soon save backlog counts.
		return pc.scaledPollInterval(startJitterIntervals), nil
	}
	return 0, err
}

// renewInterval returns the maximum time between checkpoint saves. Run starts with short intervals, and therefore short
// leases. Otherwise, in a crash loop, each leader would die before its first save and leave behind a long lease that
// blocks its successors.
func (pc *passCoordinator) renewInterval(leadingFor time.Duration) time.Duration {
	if pc.isRunOnce {
		return pc.scaledPollInterval(leaseRenewIntervals)
	}
	return min(max(leadingFor, pc.scaledPollInterval(checkpointRetryIntervals)),
		pc.scaledPollInterval(leaseRenewIntervals))
}

// A leaderTerm holds the state of a coordinator during one term as leader.
type leaderTerm struct {
	*passCoordinator

	startedAt    time.Time
	lists        *attentionListPass
	scan         *tableScanPass
	countUpdated chan struct{} // signals that the list pass has new counts to save for the other processes
}

// runAsLeader resumes the passes from the checkpoint and runs them until they finish or another process takes over the
// lease. If the checkpoint cannot be read or written, the passes continue without it.
func (pc *passCoordinator) runAsLeader(ctx, workCtx context.Context) error {
	t := &leaderTerm{
		passCoordinator: pc, startedAt: time.Now(), countUpdated: make(chan struct{}, 1),
		lists: pc.newListPass(pc.checkpoint.state.Lists), scan: pc.newScanPass(pc.checkpoint.state.Scan),
	}
	leaderCtx, stepDown := context.WithCancel(ctx)
	defer stepDown()
	var err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		if pc.isRunOnce {
			err = t.listAndScanOnce(ctx, leaderCtx, workCtx)
		} else {
			t.listAndScanForever(leaderCtx, workCtx)
		}
	}()
	if lost := t.renewLeaseLoop(ctx, done); lost {
		stepDown()
		<-done
		return err
	}
	return errors.Join(err, t.releaseLease(workCtx))
}

// listAndScanForever runs both passes repeatedly until ctx is done. It is used by Run.
func (t *leaderTerm) listAndScanForever(ctx, workCtx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { t.scan.loop(ctx) })
	t.pollLists(ctx, workCtx, 0, ctx.Done())
}

// listAndScanOnce runs both passes for RunOnce, and keeps polling the lists until the scan finishes. Losing the lease
// cancels only the scan.
func (t *leaderTerm) listAndScanOnce(ctx, leaderCtx, workCtx context.Context) error {
	var scanErr error
	scanDone := make(chan struct{})
	go func() {
		defer close(scanDone)
		scanErr = t.scan.run(leaderCtx)
	}()
	pause, listErr := t.runFirstPoll(ctx, workCtx, t.lists)
	t.pollLists(ctx, workCtx, pause, scanDone)
	return errors.Join(listErr, scanErr)
}

// pollLists waits for pause and then runs the list pass repeatedly until stop is closed.
func (t *leaderTerm) pollLists(ctx, workCtx context.Context, pause time.Duration, stop <-chan struct{}) {
	for {
		// Poll less often without the lease, because every other process may be polling too.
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

// renewLeaseLoop periodically saves the checkpoint until the passes finish or another process takes over the lease.
func (t *leaderTerm) renewLeaseLoop(ctx context.Context, done <-chan struct{}) (lost bool) {
	pause := t.renewInterval(0)
	for {
		select {
		case <-done:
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
		if !errors.Is(err, store.ErrConflict) { // After a conflict, the next load reveals who holds the lease.
			t.reportError(ctx, err)
		}
		// If the renewal failed, retry soon, before the lease expires.
		if err != nil && t.checkpoint.holdsLease() {
			pause = t.scaledPollInterval(checkpointRetryIntervals)
		}
	}
}

// shouldYieldLease reports whether to mark the lease as Preemptible, which lets Run in another process take it over
// immediately. A failing leader yields because the fault may be local, such as bad credentials. RunOnce always yields
// because it is a scheduled job that will soon exit, whereas Run keeps polling.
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

// releaseLease saves progress and releases the lease. It does not wait for in-flight lookups, which may hang.
func (t *leaderTerm) releaseLease(ctx context.Context) error {
	if t.checkpoint.state.Lease.Holder != t.checkpoint.holderID { // This process ran without the lease.
		return nil
	}
	timeout := releaseTimeout
	if t.isRunOnce { // Allow more time, because the run's progress is lost if this write fails.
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

// withDeadlineFraction returns a context that times out after the given fraction (num/denom) of the time remaining
// until deadline. If deadline is zero, no timeout is added.
func withDeadlineFraction(
	ctx context.Context, deadline time.Time, num, denom int,
) (context.Context, context.CancelFunc) {
	if deadline.IsZero() {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, time.Until(deadline)/time.Duration(denom)*time.Duration(num))
}
