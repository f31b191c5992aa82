package root_test

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

type writerFunc func(p []byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

func failingOutput(errno syscall.Errno) writerFunc {
	return func([]byte) (int, error) { return 0, &os.PathError{Op: "write", Path: "/dev/stdout", Err: errno} }
}

func TestAClosedPipeQuietlyReleasesDeadLettersAndChangesNothing(t *testing.T) {
	onEachQueueType(t, func(t *testing.T, e *discardEnv) {
		e.seedState("completed")
		e.addDeadLetter("k", deadletter.OutcomeUnknown, e.origin, "1")
		for _, command := range []string{"dead-letters", "dead-letters --json", "redrive --yes", "discard k --yes"} {
			e.out = failingOutput(syscall.EPIPE)
			if out := e.exec(command+" "+e.flags, exitClosedPipe); strings.Contains(out, "claimonce:") {
				t.Errorf("%s reported an error:\n%s", command, out)
			}
			e.out = nil
			e.wantListed(1)
		}
	})
}

func TestNothingIsChangedAfterAPreviewThatCannotBeWritten(t *testing.T) {
	onEachQueueType(t, func(t *testing.T, e *discardEnv) {
		e.seedState("failed")
		e.addDeadLetter("k", deadletter.Failed, e.origin, "1")
		e.out = failingOutput(syscall.ENOSPC)
		wantTexts(t, e.exec("discard k --yes "+e.flags, exitFailed), "cannot write the output")
		wantTexts(t, e.exec("allow-retry k -o refund -t acme --reason owed --yes", exitFailed), "cannot write")
		e.out = nil
		e.wantListed(1)
		e.wantState(keyOf("k"), store.StateFailed)
	})
}

func TestACommandFinishesEvenIfStderrCannotBeWritten(t *testing.T) {
	onEachQueueType(t, func(_ *testing.T, e *discardEnv) {
		e.seedState("completed")
		e.addDeadLetter("k", deadletter.OutcomeUnknown, e.origin, "1")
		e.errs = failingOutput(syscall.EPIPE)
		e.exec("redrive --yes "+e.flags, exitOK)
		e.wantListed(0)
	})
}
