package consumer_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

func TestCreatedAtFieldParsesTimestampFormats(t *testing.T) {
	for value, reason := range map[string]string{ // Fake time starts in the year 2000.
		`"1999-12-31T23:00:00Z"`:         "",
		`946684000`:                      "",
		`"1999-01-01T00:00:00Z"`:         deadletter.OlderThanWindow,
		`900000000`:                      deadletter.OlderThanWindow,
		`946684000.0`:                    "",
		`9.46684000987E8`:                "",
		`"946684000123"`:                 "",
		`946684000123456`:                "",
		`946684000123456789`:             "",
		`900000000000`:                   deadletter.OlderThanWindow,
		`900000000000000`:                deadletter.OlderThanWindow,
		`900000000000000000`:             deadletter.OlderThanWindow,
		`1e30`:                           deadletter.MalformedCreatedAt,
		`"NaN"`:                          deadletter.MalformedCreatedAt,
		`true`:                           deadletter.MalformedCreatedAt,
		`"1999-12-31T23:00:00.985+0000"`: "",
		`"Dec 31, 1999 4:12:29 PM"`:      deadletter.MalformedCreatedAt,
		`null`:                           deadletter.MalformedCreatedAt,
	} {
		inBubble(t, func(t *testing.T, h *harness) {
			h.Config.CreatedAt = consumer.CreatedAtField("/at")
			h.Queue.Send(message("k", `{"amount":1,"at":`+value+`}`))
			h.RunWorkerFor(time.Second)
			if e := h.FirstEvent("m-k"); e.Reason != reason || e.Ran != (reason == "") {
				t.Errorf("%s: got %+v, want reason %q", value, e, reason)
			}
		})
	}
}

func TestTooOldDeadLetterReportsTimestampOrigin(t *testing.T) {
	const old = "1999-01-01T00:00:00Z"
	byFunc := func(context.Context, *queue.Message) (time.Time, error) { return time.Parse(time.RFC3339, old) }
	for clock, createdAt := range map[string]consumer.CreatedAtSource{
		"the field /at":               consumer.CreatedAtField("/at"),
		"the value of Made":           consumer.CreatedAtAttribute("Made"),
		"the result of CreatedAtFunc": consumer.CreatedAtFunc(byFunc),
	} {
		for _, amount := range []string{`1`, `"malformed"`} {
			inBubble(t, func(t *testing.T, h *harness) {
				h.Config.CreatedAt = createdAt
				m := message("k", `{"amount":`+amount+`,"at":"`+old+`"}`)
				m.Attributes = append(m.Attributes, queue.Attribute{Name: "Made", Value: []byte(old)})
				h.Queue.Send(m)
				h.RunWorkerFor(time.Second)
				if d := h.WantDeadLetter("m-k", deadletter.OlderThanWindow); !strings.HasSuffix(d.Detail, clock) {
					t.Errorf("got detail %q, want it to mention %s", d.Detail, clock)
				}
			})
		}
	}
}

func TestTooOldLogReportsBrokerTimestampAndSuggestsCreatedAt(t *testing.T) {
	for given, want := range map[string]string{"": "when the broker received", "a sundial": "a sundial"} {
		inBubble(t, func(t *testing.T, h *harness) {
			log := h.captureLog()
			m := message("k", `{}`)
			m.SentAt, m.SentAtSource = time.Now().AddDate(0, -2, 0), given
			h.Queue.Send(m)
			h.RunWorkerFor(time.Second)
			wantLines(t, log, `msg="dead letter".*that time is `+want+`.*CreatedAt`, 1)
		})
	}
}

func TestCreatedAtFuncDeterminesMessageAge(t *testing.T) {
	for _, c := range []struct {
		at     time.Time
		err    error
		reason string
	}{
		{}, // A zero time falls back to the broker's timestamp.
		{at: time.Unix(900000000, 0), reason: deadletter.OlderThanWindow},
		{at: time.Unix(900000000000, 0), reason: deadletter.MalformedCreatedAt}, // milliseconds read as seconds
		{at: time.Date(2001, 1, 1, 0, 0, 0, 0, time.UTC)},                       // a clock that is a year fast
		{err: errors.New("no time"), reason: deadletter.MalformedBody},
	} {
		inBubble(t, func(t *testing.T, h *harness) {
			h.Config.CreatedAt = consumer.CreatedAtFunc(func(context.Context, *queue.Message) (time.Time, error) {
				return c.at, c.err
			})
			h.Queue.Send(message("k", `{}`))
			h.RunWorkerFor(time.Second)
			if e := h.FirstEvent("m-k"); e.Reason != c.reason || e.Ran != (c.reason == "") {
				t.Errorf("got %+v, want reason %q", e, c.reason)
			}
		})
	}
}
