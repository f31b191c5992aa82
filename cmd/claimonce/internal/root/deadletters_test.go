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
	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

func TestLastErrorRedrivesOneCauseAndDiscardsAnother(t *testing.T) {
	onEachQueueType(t, func(t *testing.T, e *discardEnv) {
		e.addDeadJobs(2, "fixed", "smtp:\nstatus 503")
		e.addDeadJobs(2, "obsolete", "no such template")
		e.addDeadJobs(1, "unrelated", "status 404")
		discard := "discard --yes --save " + e.savePath + " " + e.flags
		wantTexts(t, e.exec("redrive --yes --last-error STATUS "+e.flags, exitOK), "matched nothing")
		e.exec(discard+" --force --last-error template unrelated-0", exitNotFound)
		wantTexts(t, e.exec(discard+" --last-error template", exitRejected), "0 to discard, 2 to skip")
		e.wantListed(5)

		e.exec("redrive --yes --last-error smtp:~status "+e.flags, exitOK)
		if e.cluster == nil {
			e.exec(discard+" --force --last-error template", exitOK)
		} else {
			list := " --as-of " + time.Now().UTC().Format(time.RFC3339) +
				" --keys " + e.linesFile("obsolete.txt", "obsolete-0", "obsolete-1")
			e.exec("terminate -o refund -t acme --state exhausted --reason obsolete --yes"+list, exitOK)
			e.exec(discard+" obsolete-0 obsolete-1", exitOK)
		}
		e.wantListed(1)
		e.change = func(c *consumer.Config) { c.Recovery = dedupe.AtLeastOnce() }
		e.work(time.Minute)
		basetest.WantEqual(t, "runs", fmt.Sprint(e.runs), "map[fixed-0:1 fixed-1:1]")
	})
}

// removeDeadJobs discards the selected dead jobs. On Kafka, where they would need to be terminated, it redrives them.
func (e *discardEnv) removeDeadJobs(selection string) {
	e.t.Helper()
	command := "discard" + e.force()
	if e.cluster != nil {
		command = "redrive "
	}
	e.exec(command+selection+" --yes "+e.flags, exitOK)
}

func TestLastErrorNeverSelectsAnotherRequestWithTheSameKey(t *testing.T) {
	onQueueTypes(t, func(t *testing.T, e *discardEnv) {
		e.addDeadJobs(1, "job", "timeout")
		reasons := []string{
			deadletter.KeyReuse, deadletter.MalformedBody, deadletter.OlderThanWindow, deadletter.OperationNameShared,
			deadletter.UnknownFingerprintScheme,
		}
		for _, reason := range reasons {
			e.addDeadLetter("job-0", reason, e.origin, "0")
		}
		// No worker has checked a message that SQS or another program moved.
		e.produce(true, "2", queue.DefaultKeyAttribute, "job-0", queue.DefaultOperationAttribute, "refund")
		e.removeDeadJobs("-t acme --last-error timeout")
		e.wantListed(len(reasons) + 1)
	}, "standard", "Kafka")
}

func TestLastErrorSkipsADeadLetterThatOutlivedItsRecord(t *testing.T) {
	onEachQueueType(t, func(t *testing.T, e *discardEnv) {
		e.addDeadJobs(1, "job", "timeout")
		outlived := e.listed()[0].MessageID
		e.server.DeleteExpired(time.Now().Add(400 * day))
		// A later request reuses the key. It waits in a backlog, so its record is much newer than its message.
		e.produce(false, "2", queue.DefaultKeyAttribute, "job-0")
		time.Sleep(time.Hour)
		e.addDeadJobs(0, "job", "no such template")
		e.removeDeadJobs("--last-error template")
		if got := e.listed(); len(got) != 1 || got[0].MessageID != outlived {
			t.Errorf("got dead letters %+v, want only message %s", got, outlived)
		}
	})
}

func TestLastErrorSkipsAnInvalidDeadLetterEvenIfItsHandlerRan(t *testing.T) {
	onQueueTypes(t, func(t *testing.T, e *discardEnv) {
		e.down = true
		e.produce(false, "1", queue.DefaultKeyAttribute, "order-1")
		e.work(time.Hour)
		// This request was already too old to run when the record was created, so the record is another request's.
		identity := dlqmeta.IdentityOf(keyOf("order-1"), "")
		identity.RunDeadline = time.Now().Add(-day)
		e.produce(true, "2", deadletter.AttributeReason, deadletter.Exhausted, deadletter.AttributeAttempts, "1",
			deadletter.AttributeIdentity, identity.String(), deadletter.AttributeSource, e.origin)
		wantTexts(t, e.exec("redrive --last-error down "+e.flags, exitOK), "1 to redrive, 0 to skip")
	}, "standard")
}

func TestLastErrorReportsDeadLettersThatItSkipsAfterAnOutage(t *testing.T) {
	onQueueTypes(t, func(t *testing.T, e *discardEnv) {
		e.change = func(c *consumer.Config) {
			c.Recovery = dedupe.AtLeastOnce()
			c.Handler = consumer.Job(func(context.Context, int) error {
				return dedupe.Unavailable(errors.New("status 503"))
			})
		}
		e.produce(false, "1", queue.DefaultKeyAttribute, "outage")
		time.Sleep(4*day - time.Hour) // Its retention is about to end.
		e.work(time.Minute)
		e.addDeadJobs(1, "failed", "status 503")
		e.addDeadJobs(1, "unrelated", "status 404")

		const notice = "not selected because the error may be another request's: 1\n" +
			"An outage (dedupe.Unavailable) also causes this. To see them, run dead-letters without --last-error.\n"
		wantTexts(t, e.exec("discard --last-error 503 "+e.flags, exitOK), notice)
		wantTexts(t, e.exec("redrive --yes --last-error 503 "+e.flags, exitOK), "1 to redrive", notice)
		if out := e.exec("dead-letters --last-error 404 "+e.flags, exitOK); strings.Contains(out, "not selected") {
			t.Errorf("got a notice although no dead letter with that error was skipped:\n%s", out)
		}

		wantTexts(t, e.exec("dead-letters "+e.flags, exitOK), "outage", "last error: status 503")
		e.exec("redrive --yes outage "+e.flags, exitOK)
		e.wantListed(1)
		e.change = func(c *consumer.Config) { c.Recovery = dedupe.AtLeastOnce() }
		e.work(time.Minute)
		basetest.WantEqual(t, "runs", fmt.Sprint(e.runs), "map[failed-0:1 outage:1]")
	}, "standard")
}

func TestLastErrorReportsDeadLettersThatSQSMoved(t *testing.T) {
	onQueueTypes(t, func(t *testing.T, e *discardEnv) {
		e.seed("order-1", false, errors.New("the bank is down"))   // The operation is not exhausted.
		e.produce(true, "1", queue.DefaultKeyAttribute, "order-1") // A dead letter without a reason was moved by SQS.
		out := e.exec("redrive --yes --last-error down --default-operation refund -t acme "+e.flags, exitOK)
		wantTexts(t, out, "may be another request's: 1\n")
		e.wantListed(1)
	}, "standard")
}

func TestEmptyOrAmbiguousSelectionIsAUsageError(t *testing.T) {
	onQueueTypes(t, func(t *testing.T, e *discardEnv) {
		e.addDeadJobs(1, "job", "timed out")
		for _, line := range e.bulkCommands() {
			for _, selection := range [][]string{
				{""},
				{"--tenant", ""},
				{"--last-error", ""},
				{"--last-error", " "},
				{"--last-error", "other", "--last-error", "out"},
			} {
				code, _, _ := e.runArgs(t.Context(), append(strings.Fields(line), selection...))
				basetest.WantEqual(t, fmt.Sprintf("%s %q", line, selection), code, exitUsage)
			}
		}
		e.exec("redrive --only= --yes "+e.flags, exitUsage)
		e.wantListed(1)
	}, "standard")
}

func TestAllMissingFlagsAreReportedTogether(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		wantTexts(t, h.exec("redrive", exitUsage), "--operation", "--queue")
		wantTexts(t, h.exec("dead-letters --topic refunds", exitUsage), "--brokers", "--dead-letters")
		wantTexts(t, h.exec("redrive --topic refunds", exitUsage), "--operation", "--brokers", "--dead-letters")
		wantTexts(t, h.exec("discard --queue refunds --force", exitUsage), "--operation", "--only", "--save")
	})
}

func TestOneHangingRequestDoesNotKeepTheOtherDeadLettersHidden(t *testing.T) {
	onQueueTypes(t, func(t *testing.T, e *discardEnv) {
		for i := range 130 {
			e.addDeadLetter(fmt.Sprint("job-", i), deadletter.Exhausted, e.origin, "1")
		}
		e.server.Inject(awstest.Delay("ChangeMessageVisibilityBatch", time.Hour, 0).Once())
		wantTexts(t, e.exec("dead-letters "+e.flags, exitFailed), "may stay hidden")
		if n := e.hiddenCount(); n > 10 {
			t.Errorf("got %d hidden dead letters, want at most the 10 of one request", n)
		}
	}, "standard")
}

func (e *discardEnv) hiddenCount() int {
	return len(slices.DeleteFunc(e.server.Messages("refunds-dlq"), func(m awstest.Message) bool { return !m.InFlight }))
}

func (e *discardEnv) wantNoneHidden() {
	e.t.Helper()
	basetest.WantEqual(e.t, "hidden dead letters", e.hiddenCount(), 0)
}

func TestInspectOfADeadJobDoesNotClaimThatItHasNoDeadLetterQueue(t *testing.T) {
	onEachQueueType(t, func(_ *testing.T, e *discardEnv) {
		e.addDeadJobs(1, "mail", "no mailbox")
		const line = "inspect mail-0 -o refund -t acme"
		e.wantText(line, "If its message is a dead letter", "If it stays queued because there is no dead-letter")
		e.wantNoText(line, "Its queue has no")
	})
}

func TestDeadLettersSaysThatNothingWasChanged(t *testing.T) {
	onEachQueueType(t, func(t *testing.T, e *discardEnv) {
		wantSaidOnce := func(flags string) {
			t.Helper()
			out := e.exec("dead-letters "+flags, exitOK)
			basetest.WantEqual(t, out, strings.Count(out, "Nothing was changed"), 1)
		}
		e.addDeadJobs(1, "mail", "no mailbox")
		wantSaidOnce(e.flags)
		wantSaidOnce(strings.Replace(e.flags, "-o refund ", "", 1))
		e.exec("terminate mail-0 -o refund -t acme --reason obsolete --yes", exitOK)
		wantSaidOnce(e.flags) // There is nothing to redrive.
	})
}
