package console

import (
	"regexp"
	"strings"
)

// The console cannot delete a dead letter, so it shows the command that can.

// CanDiscard reports whether the dead letter's operation has ended, so that claimonce discard may delete it.
func (l deadLetter) CanDiscard() bool { return l.Record.Terminal() && !l.PlanDiscard().Blocked }

// DiscardCommand returns the command that previews the dead letter's discard. It selects the dead letter by its message
// ID, because another request may have the same key.
func (l deadLetter) DiscardCommand() string {
	words := []string{"claimonce discard -o", plainWordOr(l.Record.Key.Operation, "OPERATION")}
	if l.Message.Topic == "" {
		words = append(words, "--queue", plainWordOr(l.Destination, "QUEUE"))
	} else {
		words = append(words, "--topic", plainWordOr(l.Destination, "TOPIC"),
			"--dead-letters", plainWordOr(l.Message.Topic, "DEAD_LETTER_TOPIC"))
	}
	return strings.Join(append(words, "--message-id", plainWordOr(l.Message.ID, "MESSAGE_ID")), " ")
}

var plainWordPattern = regexp.MustCompile(`^\w[\w./:-]*$`)

// plainWordOr returns word if no shell would interpret any part of it, and otherwise the placeholder.
func plainWordOr(word, placeholder string) string {
	if plainWordPattern.MatchString(word) {
		return word
	}
	return placeholder
}
