package kafka

import (
	"context"
	"slices"
	"time"

	"github.com/claimonce/claimonce/internal/sentinel"
)

// The client retries an unreachable leader forever without reporting an error, and a failed commit stops nothing. A
// worker whose memory is full of waiting records merely looks idle. The source therefore raises its own alert for all
// three. It leaves the worker ready, because the other partitions still need it and an unready worker would stall a
// deploy.

const (
	// troubleAlertAfter outlasts the restart of a broker and the election of a leader.
	troubleAlertAfter = 2 * time.Minute
	// troubleAlertInterval matches the interval of the consumer's alerts, which users' thresholds rely on.
	troubleAlertInterval = time.Minute
)

// A trouble is an unbroken series of failures for one partition. Its zero value means that there is none.
type trouble struct {
	since time.Time
	err   error // the latest failure
}

// record extends the series, or ends it if err is nil.
func (t *trouble) record(err error) {
	t.err = err
	switch {
	case err == nil:
		t.since = time.Time{}
	case t.since.IsZero():
		t.since = time.Now()
	}
}

func (t *trouble) isLasting() bool { return t.err != nil && time.Since(t.since) >= troubleAlertAfter }

// alertOnTrouble logs one line for each kind of lasting trouble, and repeats it until the trouble ends.
func (s *Source) alertOnTrouble(ctx context.Context) {
	if time.Since(s.troubleLoggedAt) < troubleAlertInterval {
		return
	}
	for _, kind := range []struct {
		text, section string
		of            func(*assignedPartition) *trouble
	}{{
		"partitions cannot be read, because their leader does not answer", "unreachable-brokers",
		func(p *assignedPartition) *trouble { return &p.leaderTrouble },
	}, {
		"offsets cannot be committed, so a restart would reread their records", "unreachable-brokers",
		func(p *assignedPartition) *trouble { return &p.commitTrouble },
	}, {
		"fetching has stopped, so records with other keys are delayed too", "memory",
		func(p *assignedPartition) *trouble { return &p.memoryTrouble },
	}} {
		if partitions, err := s.partitionsInTrouble(kind.of); err != nil {
			s.troubleLoggedAt = time.Now()
			s.cfg.Logger.ErrorContext(ctx, kind.text+"; see docs/kafka.md#"+kind.section,
				"alert", sentinel.AlertFailing, "cause", "partition", "partition_names", partitions, "err", err)
		}
	}
}

// partitionsInTrouble returns the names of the partitions whose trouble is lasting, and the error of one of them.
func (s *Source) partitionsInTrouble(of func(*assignedPartition) *trouble) (names []string, cause error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.partitions {
		if t := of(p); t.isLasting() {
			names = append(names, p.String())
			cause = t.err
		}
	}
	slices.Sort(names)
	return names, cause
}
