package exportcmd

import (
	"context"
	"encoding/json"
	"strings"

	"github.com/claimonce/claimonce/store"
)

// An exportedMessage is an outbox message in an export with --result. Unlike in inspect --json, its body is readable
// text if possible, so that a search of the file finds a person's name.
type exportedMessage struct {
	To         string            `json:"to"`
	Operation  string            `json:"operation,omitempty"`
	Key        string            `json:"key"`
	Group      string            `json:"group,omitempty"`
	Attributes map[string]string `json:"attributes,omitempty"`
	exportedBody
}

// exportMessages returns rec's outbox messages. A body that cannot be decoded is exported in its stored form, so that
// --remove loses nothing.
func (e *exportCmd) exportMessages(ctx context.Context, rec store.Record) (messages []exportedMessage) {
	for i, m := range e.DB.Client.DecodeOutbox(ctx, rec) {
		message := exportedMessage{
			To: m.To, Operation: m.Operation, Key: m.Key, Group: m.Group, Attributes: m.Attributes,
		}
		if stored := rec.Result.OutboxMessages[i]; m.Encoding != "" {
			message.OmittedReason = omittedUndecodable
			message.Stored = &undecodedResultBody{Body: stored.Body, Encoding: stored.Encoding, Size: stored.Size}
		} else {
			message.setBody("", m.Body)
		}
		messages = append(messages, message)
	}
	return messages
}

// messagesCell returns the messages as a JSON array for a CSV cell.
func messagesCell(messages []exportedMessage) string {
	if len(messages) == 0 {
		return ""
	}
	cell := jsonCell(messages)
	if len(cell) > maxCellLength {
		return omittedTooLong
	}
	return cell
}

func jsonCell(v any) string {
	var cell strings.Builder
	encoder := json.NewEncoder(&cell)
	encoder.SetEscapeHTML(false)
	if encoder.Encode(v) != nil {
		return ""
	}
	return strings.TrimSpace(cell.String())
}
