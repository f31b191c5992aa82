package root_test

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/queue"
)

func TestDeadLettersShowsOneBodyOnRequestAndEscaped(t *testing.T) {
	onQueueTypes(t, func(t *testing.T, e *discardEnv) {
		e.produce(false, "Mustermann\n\u202e\u009b2J", queue.DefaultKeyAttribute, "order-1")
		e.produce(false, "Schmidt", queue.DefaultKeyAttribute, "order-1")
		e.work(time.Minute)
		command := "dead-letters " + e.flags
		list := e.exec(command, exitOK)
		if both := list + e.exec(command+" --json", exitOK); strings.Contains(both, "Mustermann") {
			t.Errorf("got a body without --body:\n%s", both)
		}
		wantTexts(t, e.exec(command+" --body", exitUsage), "needs one key")
		wantTexts(t, e.exec(command+" --body order-1", exitUsage), "2 dead letters match")
		e.exec(command+" --body order-2", exitNotFound)

		e.exec(command+" "+regexp.MustCompile(`--message-id \S+ --body`).FindString(list), exitOK)
		var bodies string
		for _, l := range e.listed() {
			bodies += e.exec(command+" --body --message-id "+l.MessageID, exitOK)
			wantTexts(t, e.exec(command+" --body --json --message-id "+l.MessageID, exitOK), `"body":"`, `"error":"`)
		}
		wantTexts(t, bodies, `"Mustermann\n\u202e\u009b2J"`, "not a JSON value", `"Schmidt"`)
		e.wantListed(2)
	}, "standard", "Kafka")
}
