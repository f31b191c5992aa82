package sqs_test

import (
	"strings"
	"testing"

	adapter "github.com/claimonce/claimonce/adapters/sqs"
)

func TestDetailThatIsAnObjectInAStringIsOpened(t *testing.T) {
	for detail, want := range map[string]string{
		`"{}"`:                `{}`,
		`"{\"dryRun\":true}"`: `{"dryRun":true}`,
		`{"dryRun":true}`:     `{"dryRun":true}`,
		`"{no JSON"`:          `"{no JSON"`,
		`"17"`:                `"17"`,
	} {
		inBubble(t, func(t *testing.T, r *rig) {
			event := `{"id":"77aa-01","source":"aws.scheduler","detail-type":"Scheduled Event","detail":` + detail + `}`
			m := r.takeOf(r.open(adapter.Config{Envelope: adapter.EventBridge}), event)
			if string(m.Body) != want || m.Fault != nil {
				t.Errorf("%s: got the body %s and the fault %v, want %s", detail, m.Body, m.Fault, want)
			}
		})
	}
}

func TestMessageNamesTheClockOfItsEnvelope(t *testing.T) {
	const old = `"1999-03-01T08:00:00Z"` // Fake time starts in the year 2000.
	const event = `{"id":"e1","source":"shop","detail-type":"Paid","detail":{},"time":`
	const upload = `{"Records":[{"eventName":"ObjectCreated:Put","eventTime":` + old +
		`,"s3":{"bucket":{"name":"scans"},"object":{"key":"a.pdf","sequencer":"0A"}}}]}`
	for _, c := range []struct {
		envelope    adapter.Envelope
		body, clock string
	}{
		{adapter.SNS, notification(`"Message":"{}","Timestamp":` + old), "SNS"},
		{adapter.EventBridge, event + old + `}`, "EventBridge"},
		{adapter.EventBridge, event + `"2001-03-01T08:00:00Z"}`, ""}, // The queue's own time is earlier.
		{adapter.S3, upload, "S3"},
		{0, `{}`, ""},
	} {
		inBubble(t, func(t *testing.T, r *rig) {
			m := r.takeOf(r.open(adapter.Config{Envelope: c.envelope}), c.body)
			if !strings.Contains(m.Clock, c.clock) || (m.Clock == "") != (c.clock == "") {
				t.Errorf("%s: got the clock %q, want %q in it", c.body, m.Clock, c.clock)
			}
		})
	}
}
