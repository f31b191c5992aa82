package main

import (
	"testing"

	"github.com/claimonce/claimonce/internal/oncall"
	"github.com/claimonce/claimonce/queue"
)

// A script could take "absent" to mean that the operation never ran.
func TestAnUnreadableRecordIsNotPrintedAsAbsent(t *testing.T) {
	t.Parallel()
	letter := oncall.Letter{Message: &queue.Message{}, Unreadable: true}
	if got := viewOfLetter(letter, oncall.Include{}).State; got != "unreadable" {
		t.Errorf("got %s, want unreadable", got)
	}
}
