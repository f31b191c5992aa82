package kafka

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Close implements [queue.Source]. It commits the finished records and leaves the group, so that other members can take
// over immediately. A consumer calls Close before its Run method returns.
//
// Close waits at most 8 seconds. An unresponsive broker is not treated as an error, because a lost commit only causes
// duplicate deliveries. Close returns an error if ctx is done before shutdown completes, which can happen if ctx is
// canceled or its deadline is within 4.5 seconds.
//
// After [Source.Redrive], Close also returns an error if a redriven dead letter was not committed, because the next
// redrive would send it again.
func (s *Source) Close(ctx context.Context) error {
	s.mu.Lock()
	first := !s.closed
	s.closed = true
	s.mu.Unlock()
	if first {
		close(s.closing)
		go s.closeWithin(context.WithoutCancel(ctx), closeTimeout(ctx))
	}
	select {
	case <-s.closeDone:
		return s.checkRedrivesCommitted()
	case <-ctx.Done():
		return errors.Join(fmt.Errorf("kafka: close: %w", ctx.Err()), s.checkRedrivesCommitted())
	}
}

// The time budget for Close is split between the final commit, clientLeaveTimeout and leaveRequestTimeout.
const (
	// maxCloseTimeout is the total time allowed for Close, unless the caller's deadline is sooner. If Close times out,
	// the broker reassigns the partitions when the member's session expires.
	maxCloseTimeout = 8 * time.Second
	// minCloseTimeout leaves 3 seconds for the final commit, even if the caller stops waiting sooner.
	minCloseTimeout = 3*time.Second + clientLeaveTimeout + leaveRequestTimeout
	// clientLeaveTimeout is how long the client may take to leave the group.
	// It is enough unless a rebalance is under way.
	clientLeaveTimeout = time.Second
	// leaveRequestTimeout is reserved for the LeaveGroup request that the source sends if the client is too slow to
	// leave.
	leaveRequestTimeout = 500 * time.Millisecond
	// closeMargin lets Close return before its caller's deadline.
	closeMargin = 250 * time.Millisecond
)

func closeTimeout(ctx context.Context) time.Duration {
	deadline, ok := ctx.Deadline()
	if !ok {
		return maxCloseTimeout
	}
	return min(max(time.Until(deadline)-closeMargin, minCloseTimeout), maxCloseTimeout)
}

// closeWithin shuts the source down and returns after at most timeout, even if the shutdown hangs. A context is not
// enough, because some waits cannot be canceled: a commit during a rebalance holds a lock that the final commit needs,
// and each client waits up to a second for the broker to accept its final metrics.
func (s *Source) closeWithin(ctx context.Context, timeout time.Duration) {
	defer close(s.closeDone)
	if !runWithTimeout(timeout, func() { s.shutDown(ctx, timeout) }) {
		s.cfg.Logger.WarnContext(ctx, "the broker did not respond while the source was closing; "+
			"finished messages may be redelivered as duplicates", "group", s.cfg.Group)
	}
}

// shutDown makes the final commit, leaves the group and closes the clients. The commit has an earlier deadline, so that
// there is still time to leave the group if it is slow.
func (s *Source) shutDown(ctx context.Context, timeout time.Duration) {
	leaveCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	commitCtx, cancel := context.WithTimeout(ctx, timeout-clientLeaveTimeout-leaveRequestTimeout)
	defer cancel()

	s.mu.Lock()
	client, stopTasks := s.client, s.stopTasks
	s.mu.Unlock()
	if client != nil {
		stopTasks()
		// A commit during a rebalance may hang while holding commitMu, so stop waiting in time to leave the group.
		runWithTimeout(timeout-clientLeaveTimeout-leaveRequestTimeout, func() {
			s.tasks.Wait()
			s.releaseAllPartitions(commitCtx)
		})
		s.leaveGroup(leaveCtx, client)
	}
	if s.configErr == nil {
		s.producer.close()
	}
}

// releaseAllPartitions commits and drops all assigned partitions before the source leaves the group. Leaving this to
// the client would delay the commit until any rebalance in progress had finished.
func (s *Source) releaseAllPartitions(ctx context.Context) {
	s.commitMu.Lock()
	defer s.commitMu.Unlock()
	parts := s.assignedPartitions()
	s.mu.Lock()
	for _, p := range parts {
		s.markRevoked(p)
	}
	s.mu.Unlock()
	s.commit(ctx, parts, true)
	s.dropPartitions(parts)
}

// leaveGroup closes the client, which normally leaves the group and frees the partitions immediately. However, the
// client first waits for any rebalance in progress, which can take until a dead member's session expires. In that case,
// leaveGroup sends the LeaveGroup request itself.
func (s *Source) leaveGroup(ctx context.Context, client *kgo.Client) {
	if runWithTimeout(clientLeaveTimeout, client.CloseAllowingRebalance) {
		return
	}
	if groupInstanceID(client) != nil {
		return // Static members stay in the group when they shut down.
	}
	req := kmsg.NewPtrLeaveGroupRequest()
	req.Group = s.cfg.Group
	req.MemberID, _ = client.GroupMetadata()
	m := kmsg.NewLeaveGroupRequestMember()
	m.MemberID = req.MemberID
	req.Members = append(req.Members, m)
	_, _ = req.RequestWith(ctx, s.producer.client()) // On failure, the member is removed when its session expires.
}

// runWithTimeout runs f and reports whether it returned within timeout. If not, f keeps running in the background.
func runWithTimeout(timeout time.Duration, f func()) bool {
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	select {
	case <-done:
		return true
	case <-time.After(timeout):
		return false
	}
}
