package kafka

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
)

// readCommitted is how the client reports the isolation level that hides open and aborted transactions.
const readCommitted int8 = 1

// maxTransactionAge is the default of the broker's transaction.max.timeout.ms. An older transaction probably hangs.
const maxTransactionAge = 15 * time.Minute

// An openProducerTransaction keeps the source from reading past its first offset.
type openProducerTransaction struct {
	offset int64
	since  time.Time
	logged bool
}

// refreshLogOffsets asks for both ends of each log.
// Fetches are not enough: they can be old, and an empty one tells nothing.
func (s *Source) refreshLogOffsets(ctx context.Context) {
	admin := kadm.NewClient(s.producer.client)
	written, _ := admin.ListEndOffsets(ctx, s.consumedTopics()...) // The next iteration asks again for missing offsets.
	readable := written
	if s.readsCommitted {
		readable, _ = admin.ListCommittedOffsets(ctx, s.consumedTopics()...)
	}
	starts, _ := admin.ListStartOffsets(ctx, s.consumedTopics()...)
	s.mu.Lock()
	defer s.mu.Unlock()
	for tp, p := range s.partitions {
		if start, ok := starts.Lookup(tp.topic, tp.partition); ok && start.Err == nil {
			p.startOffset = start.Offset
		}
		w, hasWritten := written.Lookup(tp.topic, tp.partition)
		r, hasReadable := readable.Lookup(tp.topic, tp.partition)
		if hasWritten && hasReadable && w.Err == nil && r.Err == nil {
			s.setEndOffset(p, r.Offset, w.Offset)
		}
	}
}

// setEndOffset leaves an open transaction out of the lag, because no worker can read it. But a hanging transaction
// blocks the records of all producers, so those count, and the alert on lag fires. The caller holds mu.
func (s *Source) setEndOffset(p *assignedPartition, readable, written int64) {
	p.endOffset = readable
	switch t := &p.transaction; {
	case readable >= written:
		*t = openProducerTransaction{}
	case t.since.IsZero() || t.offset != readable:
		*t = openProducerTransaction{offset: readable, since: time.Now()}
	case time.Since(t.since) > maxTransactionAge:
		p.endOffset = written
		if !t.logged {
			t.logged = true
			s.cfg.Logger.Warn("an open transaction blocks a partition; "+
				"find its producer with kafka-transactions.sh describe-producers",
				"topic", p.topic, "partition", p.partition, "offset", readable, "since", t.since)
		}
	}
}
