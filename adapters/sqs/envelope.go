package sqs

import (
	"time"

	"github.com/claimonce/claimonce/queue"
)

// Envelope says what a message's body is wrapped in. The zero value means no envelope: the body is the request.
type Envelope int

// SNS unwraps notifications from an SNS topic. Message becomes the body, and MessageAttributes become the attributes.
// Timestamp becomes the time of sending if it is earlier.
//
// Any other body is taken as it is. So you can switch raw delivery on or off at any time, and a message keeps its key,
// body and fingerprint. The exception is a payload that is itself a notification: raw delivery would unwrap it.
//
// An ambiguous or partly unreadable notification is refused. An attribute with different values inside and outside is
// ambiguous, as in [queue.Message.Attribute]. The signature is not verified: the queue's policy decides who may send.
// https://docs.aws.amazon.com/sns/latest/dg/sns-message-and-json-formats.html#http-notification-json
const SNS Envelope = 1

// EventBridge unwraps events from Amazon EventBridge, also inside an SNS notification. Any other body stays as it is.
//
// The event's detail becomes the body, and its time becomes the time of sending if it is earlier. Four attributes tell
// the rest: EventBridge-Id, EventBridge-Source, EventBridge-Detail-Type and EventBridge-Account.
// A detail that is an object inside a string, as EventBridge Scheduler sends it, becomes that object.
//
// Take the key from the detail, with consumer.KeyField. A producer that retries PutEvents gets a new id and time, and
// its event still counts as a duplicate. Under one key, another source or detail type is dead-lettered as key reuse.
// For events that AWS makes itself, such as scheduled ones, use consumer.KeyAttribute("EventBridge-Id").
// https://docs.aws.amazon.com/eventbridge/latest/ref/events-structure.html
const EventBridge Envelope = 2

// S3 reads event notifications from Amazon S3, also inside an SNS notification. Any other body stays as it is.
// Set the consumer's Key to consumer.KeyFunc([S3Key]).
//
// The body keeps its form, {"Records": [...]}, and is one operation with all its records. Only the event's name, bucket
// and object are compared, so a repeat is a duplicate. S3's test event is acked without a run.
// For S3 events that come through EventBridge, use [EventBridge].
// https://docs.aws.amazon.com/AmazonS3/latest/userguide/notification-content-structure.html
const S3 Envelope = 3

// unwrap removes the envelopes for the consumer. A dead letter keeps them.
func (e Envelope) unwrap(m *queue.Message, body string) {
	if body = e.unwrapSNS(m, body); m.Fault == nil && m.Hint == "" {
		e.unwrapEvent(m, body)
		e.readS3(m, body)
	}
}

// backdate makes sent the message's time of sending if it is earlier. clock says where it comes from.
func backdate(m *queue.Message, sent time.Time, clock string) {
	if !earlier(m.SentAt, sent).Equal(m.SentAt) {
		m.SentAt, m.Clock = sent, clock
	}
}
