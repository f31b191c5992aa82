package root_test

import (
	"strings"
	"testing"

	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

func TestLongPreviewEndsWithTotalsByCause(t *testing.T) {
	onQueueTypes(t, func(t *testing.T, e *discardEnv) {
		for cause, n := range map[string]int{"a": 1, "b": 2, "c": 2, "d": 3, "e": 4, "f": 8} {
			e.addDeadJobs(n, cause, "error "+cause)
		}
		if out := e.exec("dead-letters "+e.flags, exitOK); strings.Contains(out, "COUNT") {
			t.Errorf("got totals for a short preview:\n%s", out)
		}
		e.addDeadLetter("f-0", deadletter.KeyReuse, e.origin, "0")
		for _, command := range []string{"dead-letters ", "discard --only attempts_exhausted,idempotency_key_reuse "} {
			wantTexts(t, e.exec(command+e.flags, exitOK), `
COUNT  REASON (select with --only)
20     attempts_exhausted
1      idempotency_key_reuse

COUNT  LAST ERROR (select with --last-error and a part of the text; … stands for an id)
8      error f
4      error e
3      error d
2      error b
2      error c
1      (all others)
1      (none that --last-error can match)
`)
		}
		e.produce(true, "1", queue.DefaultKeyAttribute, "moved") // A dead letter without a reason was moved by SQS.
		wantTexts(t, e.exec("dead-letters "+e.flags, exitOK), "\n1      moved by SQS (--only cannot select these)\n")
	}, "standard")
}
