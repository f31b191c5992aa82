package root_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
)

// addDeadJobs adds the records and dead letters of n jobs that failed with the error cause. Their keys are prefix-0,
// prefix-1 and so on.
func (e *discardEnv) addDeadJobs(n int, prefix, cause string) {
	e.t.Helper()
	e.change = func(c *consumer.Config) {
		c.Recovery = dedupe.AtLeastOnce()
		c.Dedupe.MaxAttempts = 1
		c.Handler = consumer.Job(func(context.Context, int) error { return errors.New(cause) })
	}
	for i := range n {
		e.produce(false, "1", queue.DefaultKeyAttribute, fmt.Sprint(prefix, "-", i))
	}
	e.work(time.Minute + time.Duration(n)*time.Second)
}

func (e *discardEnv) useAuditTable() {
	e.env["CLAIMONCE_AUDIT_TABLE"] = "audit"
	e.exec("table create", exitOK)
}

// bulkCommands returns the command lines that redrive and discard all dead jobs.
func (e *discardEnv) bulkCommands() map[string]string {
	return map[string]string{
		"redrive": "redrive --yes " + e.flags,
		"discard": "discard --only attempts_exhausted --force --yes --save " + e.savePath + " " + e.flags,
	}
}

// callSpan returns the time between the first and the last call of an AWS operation.
func (h *harness) callSpan(operation string) time.Duration {
	calls := slices.DeleteFunc(h.server.Calls(), func(c awstest.Call) bool { return c.Operation != operation })
	return calls[len(calls)-1].Time.Sub(calls[0].Time)
}

func TestPreviewReadsRecordsConcurrently(t *testing.T) {
	onQueueTypes(t, func(t *testing.T, e *discardEnv) {
		e.addDeadJobs(5, "job", "timeout")
		e.server.Inject(awstest.Delay("GetItem", time.Second, 0))
		e.server.ResetCalls()
		e.wantListed(5)
		basetest.WantEqual(t, "time between the reads", e.callSpan("GetItem"), 0)
	}, "standard")
}

func TestPreviewReadsSequentiallyOnceTheTableHasFailed(t *testing.T) {
	onQueueTypes(t, func(t *testing.T, e *discardEnv) {
		e.addDeadJobs(15, "job", "timeout")
		e.server.Inject(awstest.FailBefore("GetItem", 400, "ErrorThatTheSDKDoesNotRetry").Once())
		e.server.Inject(awstest.Delay("GetItem", time.Second, 0))
		e.server.ResetCalls()
		e.wantListed(15)
		if got := e.callSpan("GetItem"); got < 14*time.Second {
			t.Errorf("got 15 reads within %v, want one per second", got)
		}
	}, "standard")
}

func TestDefaultRateProtectsTheAuditTable(t *testing.T) {
	onQueueTypes(t, func(t *testing.T, e *discardEnv) {
		e.useAuditTable()
		for _, name := range []string{"discard", "redrive"} {
			e.addDeadJobs(4, name, "timeout")
			e.server.ResetCalls()
			e.exec(e.bulkCommands()[name], exitOK)
			basetest.WantEqual(t, name, e.callSpan("BatchWriteItem"), 3*(time.Second/300))
		}
	}, "standard")
}

func TestConcurrentDiscardSavesAndAuditsEachDeadLetterBeforeDeletingIt(t *testing.T) {
	onQueueTypes(t, func(t *testing.T, e *discardEnv) {
		e.useAuditTable()
		e.addDeadJobs(20, "job", "timeout")
		all := e.server.Messages("refunds-dlq")
		e.server.Inject(awstest.Delay("BatchWriteItem", time.Second, 0))
		e.server.Inject(awstest.Fault{Operation: "DeleteMessageBatch", After: func(context.Context, awstest.Call) {
			remaining := fmt.Sprint(e.server.Messages("refunds-dlq"))
			for _, m := range all {
				if !strings.Contains(remaining, m.ID) {
					wantTexts(t, readFile(t, e.savePath), m.ID)
					wantTexts(t, fmt.Sprint(e.server.Items("audit")), m.ID)
				}
			}
		}})
		e.exec(e.bulkCommands()["discard"]+" --rate 0", exitOK)
		basetest.WantEqual(t, "dead letters", e.dlqDepth(), 0)
		basetest.WantEqual(t, "saved lines", strings.Count(readFile(t, e.savePath), "\n"), 20)
	}, "standard")
}

func TestOverloadedStoreErrorNamesTheRemedy(t *testing.T) {
	onQueueTypes(t, func(t *testing.T, e *discardEnv) {
		e.useAuditTable()
		e.addDeadJobs(2, "job", "timeout")
		for _, c := range []struct {
			fault awstest.Fault
			want  string
		}{
			{awstest.Throttle("GetItem"), "read capacity"},
			{awstest.Throttle("BatchWriteItem"), "lower --rate"},
			{awstest.Delay("BatchWriteItem", time.Hour, 0), "lower --rate"}, // Unprocessed items also end in a timeout.
		} {
			remove := e.server.Inject(c.fault)
			wantTexts(t, e.exec(e.bulkCommands()["discard"], exitFailed), c.want)
			remove()
		}
		e.wantListed(2)
	}, "standard")
}
