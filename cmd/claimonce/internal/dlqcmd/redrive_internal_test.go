package dlqcmd

import (
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cli"
	"github.com/claimonce/claimonce/internal/redrive"
	"github.com/claimonce/claimonce/queue"
)

func TestDeadLetterCannotInjectTerminalControlCodes(t *testing.T) {
	const hostile = "a'\x1b[2J\a\r\u009b\u202e\U000e0001\nforged"
	var out strings.Builder
	a := &app{&cli.Session{Terminal: &cli.Terminal{Stdout: &out}}}
	deadLetters := []redrive.DeadLetter{{Message: &queue.Message{DeadLetterReason: hostile}, Explanation: hostile}}
	batch := &redrive.Batch{DeadLetters: deadLetters}
	if err := a.printDeadLetters(batch, redrive.Options{}, time.Time{}); err != nil {
		t.Fatal(err)
	}
	got := out.String()
	if strings.ContainsAny(got, "\x1b\a\r\u009b\u202e\U000e0001") || strings.Contains(got, "\nforged") {
		t.Errorf("got %q, want no control character and no forged line", got)
	}
}

// A script could take "not_seen" to mean that the operation never ran.
func TestAnUnreadableRecordIsNotPrintedAsAbsent(t *testing.T) {
	t.Parallel()
	deadLetter := redrive.DeadLetter{Message: &queue.Message{}, RecordUnreadable: true}
	if got := newDeadLetterJSON(deadLetter, time.Time{}, redrive.Options{}).State; got != "unreadable" {
		t.Errorf("got %s, want unreadable", got)
	}
}
