// Package attrtext names a message's attributes in text that users read, using the broker's own term.
package attrtext

import (
	"fmt"
	"strings"

	"github.com/claimonce/claimonce/queue"
)

// SenderKey is the attribute in which an outbox message carries the key of the operation that sent it.
const SenderKey = "Operation-Key"

// Describe returns "header NAME" if m came from Kafka, and "attribute NAME" otherwise.
func Describe(m *queue.Message, name string) string {
	if m.Topic != "" {
		return "header " + name
	}
	return "attribute " + name
}

// SpellingHint returns a remark such as ` (found "idempotencyKey")` if m lacks the named attribute, but has one whose
// name differs only in case, hyphens or underscores. Otherwise it returns "". The remark is safe to log, because it
// includes neither a value nor an unrelated name.
func SpellingHint(m *queue.Message, name string) string {
	if _, ok, _ := m.Attribute(name); ok {
		return ""
	}
	for _, a := range m.Attributes {
		if strings.EqualFold(removeSeparators(a.Name), removeSeparators(name)) {
			return fmt.Sprintf(" (found %.64q)", a.Name)
		}
	}
	return ""
}

func removeSeparators(name string) string {
	return strings.ReplaceAll(strings.ReplaceAll(name, "-", ""), "_", "")
}
