// Package attrtext names a message's attributes in text that users read, using the broker's own term.
package attrtext

import "github.com/claimonce/claimonce/queue"

// Describe returns "header NAME" if m came from Kafka, and "attribute NAME" otherwise.
func Describe(m *queue.Message, name string) string {
	if m.Topic != "" {
		return "header " + name
	}
	return "attribute " + name
}
