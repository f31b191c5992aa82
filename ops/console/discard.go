package console

import (
	"regexp"
	"strings"
)

// The console can neither delete a dead letter nor list a long queue, so it shows the commands that can.

// CanDiscard reports whether the dead letter's operation has ended, so that claimonce discard may delete it.
func (l deadLetter) CanDiscard() bool { return l.Record.Terminal() && !l.PlanDiscard().Blocked }

// DiscardCommand returns the command that previews the dead letter's discard. It selects the dead letter by its message
// ID, because another request may have the same key.
func (l deadLetter) DiscardCommand() string {
	words := []string{"claimonce discard -o", plainWordOr(l.Record.Key.Operation, "OPERATION")}
	return strings.Join(append(words, l.queueFlags(), "--message-id", plainWordOr(l.Message.ID, "MESSAGE_ID")), " ")
}

// redriveCommand returns the command that previews the redrive of all the queue's dead letters within the console's
// scope. The caller must hold dlq.mu, and dlq must hold a dead letter.
func (c *Console) redriveCommand(dlq *receivedDLQBatch) string {
	words := []string{"claimonce redrive"}
	for _, operation := range dlq.routing.Operations {
		if c.cfg.Scope.Operation == "" || operation == c.cfg.Scope.Operation {
			words = append(words, "-o", plainWordOr(operation, "OPERATION"))
		}
	}
	if tenant := c.cfg.Scope.Tenant; tenant != "" {
		words = append(words, "-t", plainWordOr(tenant, "TENANT"))
	}
	return strings.Join(append(words, dlq.deadLetters[0].queueFlags()), " ")
}

func (l deadLetter) queueFlags() string {
	if l.Message.Topic == "" {
		return "--queue " + plainWordOr(l.Destination, "QUEUE")
	}
	return "--topic " + plainWordOr(l.Destination, "TOPIC") +
		" --dead-letters " + plainWordOr(l.Message.Topic, "DEAD_LETTER_TOPIC")
}

var plainWordPattern = regexp.MustCompile(`^\w[\w./:-]*$`)

// plainWordOr returns word if no shell would interpret any part of it, and otherwise the placeholder.
func plainWordOr(word, placeholder string) string {
	if plainWordPattern.MatchString(word) {
		return word
	}
	return placeholder
}
