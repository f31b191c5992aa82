package sqs

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/claimonce/claimonce/internal/jsonvalue"
	"github.com/claimonce/claimonce/queue"
)

const hintEventBridge = "the message looks like an EventBridge event: " +
	`open the queue with sqs.Queue(url, sqs.EventBridge), and set the worker's Key to consumer.KeyField("/your_id")`

func (e Envelope) unwrapEvent(m *queue.Message, body string) {
	if !strings.Contains(body, `"detail-type"`) {
		return
	}
	event, err := jsonvalue.ReadObject(body)
	switch {
	case !event.Has("detail-type") || !event.Has("source") || !event.Has("id"):
		return
	case e != EventBridge:
		m.Unopened, m.Hint = "detail", hintEventBridge
		return
	case err == nil:
		err = openEvent(m, event)
	}
	if err != nil {
		m.Fault = fmt.Errorf("sqs: it looks like an EventBridge event that cannot be opened: %w", err)
	}
}

func openEvent(m *queue.Message, event jsonvalue.Object) error {
	detail, err := event.One("detail")
	if err != nil {
		return err
	}
	values := map[string]string{}
	for _, name := range [...]string{"Id", "Source", "Detail-Type", "Account"} {
		member := strings.ToLower(name)
		if !event.Has(member) {
			continue
		}
		if values[name], err = event.Text(member); err != nil {
			return err
		}
		m.Attributes = append(m.Attributes, queue.Attribute{Name: "EventBridge-" + name, Value: []byte(values[name])})
	}
	if event.Has("time") {
		text, _ := event.Text("time")
		sent, err := time.Parse(time.RFC3339, text)
		if err != nil || sent.IsZero() {
			return errors.New("its time is not a time such as 2026-01-31T12:00:00Z")
		}
		backdate(m, sent, "the EventBridge event's time, which its producer may set")
	}
	// "Requested" and "Cancelled" may carry the same detail. The second must not pass for a duplicate.
	m.Type = strconv.Itoa(len(values["Source"])) + ":" + values["Source"] + values["Detail-Type"]
	m.Body = unquoted(event, detail)
	m.Hint = "the body is the event's detail, so if your pointer starts with /detail, drop /detail"
	return nil
}

// unquoted returns the object inside a detail that is a string. EventBridge Scheduler sends its detail as "{}".
// Any other detail stays as it is.
func unquoted(event jsonvalue.Object, detail []byte) []byte {
	if !bytes.HasPrefix(detail, []byte(`"`)) {
		return detail
	}
	text, err := event.Text("detail")
	if err != nil || !strings.HasPrefix(strings.TrimSpace(text), "{") || !json.Valid([]byte(text)) {
		return detail
	}
	return []byte(text)
}
