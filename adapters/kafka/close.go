package kafka

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Close implements [queue.Source]. It commits finished records and leaves the group, so that other members get the rest
// at once. If ctx ends first, this work goes on in the background.
func (s *Source) Close(ctx context.Context) error {
	s.mu.Lock()
	first := !s.closed
	s.closed = true
	s.mu.Unlock()
	if first {
		close(s.closing)
		go s.closeNow(context.WithoutCancel(ctx), leaveBy(ctx))
	}
	select {
	case <-s.isClosed:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("kafka: close: %w", ctx.Err())
	}
}

const (
	// leaveTime limits the last commit and the leave request. After a timeout, the session's end frees the partitions.
	leaveTime = 8 * time.Second
	// leastLeaveTime gives the last commit a chance even if the caller stops waiting sooner.
	leastLeaveTime = 3 * time.Second
	// quickLeave is the time allowed for leaving if no rebalance is under way.
	quickLeave = time.Second
)

// leaveBy returns when the last commit must be given up, so that Close still ends before ctx does.
// A lost commit only costs duplicates, and is no reason for a stop to fail.
func leaveBy(ctx context.Context) time.Time {
	if end, ok := ctx.Deadline(); ok {
		// After the commit, leaveGroup may wait for quickLeave. The other half is for closing the clients.
		return end.Add(-quickLeave - quickLeave/2)
	}
	return time.Now().Add(2 * leaveTime) // This is so late that only leaveTime limits the commit.
}

func (s *Source) closeNow(ctx context.Context, by time.Time) {
	defer close(s.isClosed)
	s.mu.Lock()
	client, end := s.client, s.ends
	s.mu.Unlock()
	if client != nil {
		end()
		s.tasks.Wait()
		ctx, cancel := context.WithTimeout(ctx, min(max(time.Until(by), leastLeaveTime), leaveTime))
		defer cancel()
		s.giveUpAll(ctx)
		s.leaveGroup(ctx, client)
	}
	if s.unfit == nil {
		s.side.close()
	}
}

// giveUpAll commits before the source leaves the group. The client would wait for a running rebalance first.
func (s *Source) giveUpAll(ctx context.Context) {
	s.committing.take()
	defer s.committing.give()
	parts := s.owned()
	s.mu.Lock()
	for _, p := range parts {
		s.leave(p)
	}
	s.mu.Unlock()
	s.commit(ctx, parts, true)
	s.end(parts)
}

// leaveGroup tells the broker directly, which frees the partitions at once.
// The client's own request would wait for a running rebalance, and that can last as long as a dead member's session.
func (s *Source) leaveGroup(ctx context.Context, client *kgo.Client) {
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		client.CloseAllowingRebalance()
	}()
	t := time.NewTimer(quickLeave)
	defer t.Stop()
	select {
	case <-ended:
		return
	case <-t.C:
	}
	if instanceOf(client) != nil {
		return // a static member does not leave
	}
	req := kmsg.NewPtrLeaveGroupRequest()
	req.Group = s.cfg.Group
	req.MemberID, _ = client.GroupMetadata()
	m := kmsg.NewLeaveGroupRequestMember()
	m.MemberID = req.MemberID
	req.Members = append(req.Members, m)
	_, _ = req.RequestWith(ctx, s.side.client) // on failure, the membership ends with the session
}
