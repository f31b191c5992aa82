package kafka

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Close implements [queue.Source]. It commits finished records and leaves the group, so that other members get the rest
// at once.
//
// Close waits at most 8 s for the broker, and less if ctx has a deadline. A silent broker is no error, because a lost
// commit only costs duplicates. Close fails if ctx ends within 4.5 s, or is cancelled, before the work is done.
// The work then goes on in the background.
//
// After [Source.Redrive], Close also fails unless the broker has confirmed a commit with each letter that was sent.
func (s *Source) Close(ctx context.Context) error {
	s.mu.Lock()
	first := !s.closed
	s.closed = true
	s.mu.Unlock()
	if first {
		close(s.closing)
		go s.closeWithin(context.WithoutCancel(ctx), timeToClose(ctx))
	}
	select {
	case <-s.isClosed:
		return s.checkRedriven()
	case <-ctx.Done():
		return errors.Join(fmt.Errorf("kafka: close: %w", ctx.Err()), s.checkRedriven())
	}
}

// The time to close has three parts: the last commit, quickLeave and directLeave.
const (
	// longestClose is the whole time if the caller has enough. If it is used up, the partitions are freed when the
	// member's session ends.
	longestClose = 8 * time.Second
	// shortestClose leaves 3 s for the last commit, even if the caller stops waiting sooner.
	shortestClose = 3*time.Second + quickLeave + directLeave
	// quickLeave is how long the client may take to leave the group. It is enough unless a rebalance is under way.
	quickLeave = time.Second
	// directLeave is kept for the source's own request to leave.
	directLeave = 500 * time.Millisecond
	// closeMargin lets Close return before its caller's deadline.
	closeMargin = 250 * time.Millisecond
)

func timeToClose(ctx context.Context) time.Duration {
	deadline, ok := ctx.Deadline()
	if !ok {
		return longestClose
	}
	return min(max(time.Until(deadline)-closeMargin, shortestClose), longestClose)
}

// closeWithin stops waiting after limit, whatever hangs. Not every wait has a context: a rebalance's commit holds a
// lock that the last commit needs, and each client waits a second for the broker to take its last metrics.
func (s *Source) closeWithin(ctx context.Context, limit time.Duration) {
	defer close(s.isClosed)
	if !endsWithin(limit, func() { s.shutDown(ctx, limit) }) {
		s.cfg.Logger.WarnContext(ctx, "the broker did not answer while the source closed; "+
			"finished messages may come again as duplicates", "group", s.cfg.Group)
	}
}

func (s *Source) shutDown(ctx context.Context, limit time.Duration) {
	leaving, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	committing, cancel := context.WithTimeout(ctx, limit-quickLeave-directLeave)
	defer cancel()

	s.mu.Lock()
	client, stopTasks := s.client, s.stopTasks
	s.mu.Unlock()
	if client != nil {
		stopTasks()
		// A rebalance's commit may hang and hold the lock. That must not use up the time to leave.
		endsWithin(limit-quickLeave-directLeave, func() {
			s.tasks.Wait()
			s.giveUpAll(committing)
		})
		s.leaveGroup(leaving, client)
	}
	if s.setupErr == nil {
		s.side.close()
	}
}

// giveUpAll commits before the source leaves the group. The client would wait for a running rebalance first.
func (s *Source) giveUpAll(ctx context.Context) {
	s.committing.take()
	defer s.committing.give()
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
	if endsWithin(quickLeave, client.CloseAllowingRebalance) {
		return
	}
	if instanceOf(client) != nil {
		return // A static member does not leave.
	}
	req := kmsg.NewPtrLeaveGroupRequest()
	req.Group = s.cfg.Group
	req.MemberID, _ = client.GroupMetadata()
	m := kmsg.NewLeaveGroupRequestMember()
	m.MemberID = req.MemberID
	req.Members = append(req.Members, m)
	_, _ = req.RequestWith(ctx, s.side.client) // If it fails, the membership ends with the session.
}

// endsWithin runs f, and reports whether it returned in time. Otherwise f goes on in the background.
func endsWithin(limit time.Duration, f func()) bool {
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
