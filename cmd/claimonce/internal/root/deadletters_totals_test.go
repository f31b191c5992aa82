package root

import (
	"fmt"
	"maps"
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

func TestErrorsThatDifferOnlyInIDsAreCountedTogether(t *testing.T) {
	t.Parallel()
	texts := []string{"tax 7001: status 429 for 7001", "tax 7002: status 429 for 7002", "font 9000 is missing"}
	for i := range 20 {
		texts = append(texts,
			fmt.Sprintf("POST /v3/invoices/inv-%d: status %d", i, 500+i%2),
			fmt.Sprintf("load %c@example.com: no rows", 'a'+i),
			fmt.Sprintf("charge cus_NffrFeUfNVxYz%c: card_declined", 'a'+i))
	}
	want := map[string]int{
		"POST /v3/invoices/…: status 500": 10,
		"POST /v3/invoices/…: status 501": 10,
		"load …: no rows":                 20,
		"charge …: card_declined":         20,
		"tax …: status 429 for …":         2,
		"font 9000 is missing":            1,
	}
	if got := countSimilarErrors(texts); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestHostIDIsMaskedButALongPathIsNot(t *testing.T) {
	t.Parallel()
	const path = "/subscriptions/current/invoices/upcoming/paymentmethods/"
	var texts []string
	for i := range 20 {
		texts = append(texts,
			fmt.Sprintf("RequestID: QX%c, HostID: %[1]cZq/x+Y7/Kw=, api error AccessDenied", 'A'+i),
			fmt.Sprintf("POST /customers/%d%s%s", i, path, []string{"capture", "refund"}[i%2]))
	}
	want := map[string]int{
		"RequestID: …, HostID: …, api error AccessDenied": 20,

		"POST /customers/…" + path + "capture": 10,
		"POST /customers/…" + path + "refund":  10,
	}
	if got := countSimilarErrors(texts); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
