//go:build long

package root_test

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/localstack/awstest"
)

// This benchmark is written as a test because only tests can use fake time, which does not account for CPU time.
func TestDeadLetterCommandsKeepUpWithALargeIncident(t *testing.T) {
	if basetest.Race {
		basetest.SkipToJob(t, "release/bench", "too slow under the race detector")
	}
	const count, limit = 20_000, " --limit 100000"
	for _, target := range []struct{ latency, list, apply time.Duration }{
		{25 * time.Millisecond, 130 * time.Second, 290 * time.Second},
		{80 * time.Millisecond, 400 * time.Second, 900 * time.Second},
	} {
		t.Run(target.latency.String(), func(t *testing.T) {
			onQueueTypes(t, func(t *testing.T, e *discardEnv) {
				latency := awstest.Delay("", target.latency/2, target.latency/2)
				list, commands := "dead-letters "+e.flags+limit, e.bulkCommands()
				e.useAuditTable()
				e.addDeadJobs(count, "first", "timeout")
				removeLatency := e.server.Inject(latency)
				e.timeCommand(list, target.list, count)
				e.interruptAfter(target.list/2, list)
				e.wantNoneHidden()
				e.timeCommand(commands["discard"]+limit, target.apply, 0)

				removeLatency()
				e.addDeadJobs(count, "second", "timeout")
				removeLatency = e.server.Inject(latency)
				e.timeCommand(commands["redrive"]+limit, target.apply, 0)
				basetest.WantEqual(t, "messages sent", len(e.server.Messages("refunds")), count)

				removeLatency()
				e.work(time.Hour) // The jobs fail again.
				e.server.Inject(latency)
				wantTexts(t, e.interruptAfter(target.list, commands["redrive"]+limit), "redriven to")
				e.wantNoneHidden()
				basetest.WantEqual(t, "messages in both queues", len(e.server.Messages("refunds"))+e.dlqDepth(), count)
			}, "standard")
		})
	}
}

// timeCommand logs and checks how long a command takes, and the longest time for which it writes nothing to stderr.
func (e *discardEnv) timeCommand(line string, maxTime time.Duration, wantRemaining int) {
	e.t.Helper()
	const maxSilence = 90 * time.Second
	start, lastWrite, silence := time.Now(), time.Now(), time.Duration(0)
	e.out = io.Discard
	e.errs = writerFunc(func(p []byte) (int, error) {
		silence = max(silence, time.Since(lastWrite))
		lastWrite = time.Now()
		return len(p), nil
	})
	e.exec(line, exitOK)
	e.errs = nil
	took, silence := time.Since(start), max(silence, time.Since(lastWrite))
	e.t.Logf("%s: %.0f s, silent for at most %.0f s", strings.Fields(line)[0], took.Seconds(), silence.Seconds())
	if took > maxTime || silence > maxSilence {
		e.t.Errorf("want at most %v and %v", maxTime, maxSilence)
	}
	basetest.WantEqual(e.t, "dead letters", e.dlqDepth(), wantRemaining)
	e.wantNoneHidden()
	e.server.ResetCalls() // The server keeps every request in memory.
}
