package kafka

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Close implements [queue.Source]. It commits the finished records and leaves the group, so that other members take
// over at once. A consumer calls it at the end of its Run.
//
// Close waits at most 8 seconds. A silent broker is no error, because a lost commit only causes duplicates. Close fails
// if ctx is canceled, or ends within 4.5 seconds, before the work is done.
//
// After [Source.Redrive], it also fails if the commit misses a dead letter that was sent back. The next redrive would
// send that one again.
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

// The time to close has three parts: the last commit, clientLeaveTimeout and leaveRequestTimeout.
const (
	// maxCloseTimeout is the whole time if the caller has enough. If it is used up, the partitions are freed when the
	// member's session ends.
	maxCloseTimeout = 8 * time.Second
	// minCloseTimeout leaves 3 s for the last commit, even if the caller stops waiting sooner.
	minCloseTimeout = 3*time.Second + clientLeaveTimeout + leaveRequestTimeout
	// clientLeaveTimeout is how long the client may take to leave the group.
	// It is enough unless a rebalance is under way.
	clientLeaveTimeout = time.Second
	// leaveRequestTimeout is kept for the source's own request to leave.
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

// closeWithin stops waiting after limit, whatever hangs. Not every wait has a context: a rebalance's commit holds a
// lock that the last commit needs, and each client waits a second for the broker to take its last metrics.
func (s *Source) closeWithin(ctx context.Context, limit time.Duration) {
	defer close(s.closeDone)
	if !runWithTimeout(limit, func() { s.shutDown(ctx, limit) }) {
		s.cfg.Logger.WarnContext(ctx, "the broker did not respond while the source closed; "+
			"finished messages may come again as duplicates", "group", s.cfg.Group)
	}
}

// shutDown commits a last time, leaves the group and closes the clients. The context for committing ends before the one
// for leaving, so that a slow commit cannot use up all of limit.
func (s *Source) shutDown(ctx context.Context, limit time.Duration) {
	leaving, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	committing, cancel := context.WithTimeout(ctx, limit-clientLeaveTimeout-leaveRequestTimeout)
	defer cancel()

	s.mu.Lock()
	client, stopTasks := s.client, s.stopTasks
	s.mu.Unlock()
	if client != nil {
		stopTasks()
		// A rebalance's commit may hang and hold the lock. That must not use up the time to leave.
		runWithTimeout(limit-clientLeaveTimeout-leaveRequestTimeout, func() {
			s.tasks.Wait()
			s.releaseAllPartitions(committing)
		})
		s.leaveGroup(leaving, client)
	}
	if s.configErr == nil {
		s.producer.close()
	}
}

// releaseAllPartitions commits before the source leaves the group. The client would wait for a running rebalance first.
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

// leaveGroup closes the client, which leaves the group and so frees the partitions at once.
// But the client waits for a running rebalance, and that can last as long as a dead member's session. The source then
// tells the broker directly.
func (s *Source) leaveGroup(ctx context.Context, client *kgo.Client) {
	if runWithTimeout(clientLeaveTimeout, client.CloseAllowingRebalance) {
		return
	}
	if groupInstanceID(client) != nil {
		return // A static member does not leave.
	}
	req := kmsg.NewPtrLeaveGroupRequest()
	req.Group = s.cfg.Group
	req.MemberID, _ = client.GroupMetadata()
	m := kmsg.NewLeaveGroupRequestMember()
	m.MemberID = req.MemberID
	req.Members = append(req.Members, m)
	_, _ = req.RequestWith(ctx, s.producer.client) // If it fails, the membership ends with the session.
}

// runWithTimeout runs f, and reports whether it returned in time. Otherwise f goes on in the background.
func runWithTimeout(limit time.Duration, f func()) bool {
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		f()
	}()
	t := time.NewTimer(limit)
	defer t.Stop()
	select {
	case <-ended:
		return true
	case <-t.C:
		return false
	}
}
