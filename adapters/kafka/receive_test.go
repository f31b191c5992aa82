package kafka_test

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

func TestWorkerWarnsOfOldRecordsWithoutACommittedOffset(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 2)
		var log basetest.SyncBuffer
		x.kafka.Logger = slog.New(slog.NewTextHandler(&log, nil))
		warnings := func() int { return strings.Count(log.String(), "no committed offset") }
		x.produceJobs(0, 3)
		time.Sleep(30 * time.Minute) // With older records, the worker would not start.

		tool := x.kafka.source()
		_, err := tool.Receive(t.Context(), 1)
		basetest.Must(t, err)
		basetest.Must(t, tool.Close(t.Context()))
		basetest.WantEqual(t, "warnings from a source without a worker", warnings(), 0)

		x.kafka.Group += "-new"
		w := x.start()
		x.produceJobs(1, 1) // A new record in an empty partition is no reason to warn.
		x.await("all jobs have run", time.Minute, func() bool { return len(x.ran()) == 4 })
		w.stop()
		basetest.WantEqual(t, "warnings", warnings(), 1)

		x.produce(job("late", "late", 0))
		time.Sleep(time.Hour)
		x.start()
		x.await("the backlog has run", time.Minute, func() bool { return len(x.ran()) == 5 })
		basetest.WantEqual(t, "warnings after a restart", warnings(), 1)
	})
}
