package sqs

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/claimonce/claimonce/internal/jsonvalue"
	"github.com/claimonce/claimonce/queue"
)

const hintS3 = "the message looks like an S3 event: " +
	"open the queue with sqs.Queue(url, sqs.S3), and set the worker's Key to consumer.KeyFunc(sqs.S3Key)"

// S3Key is the key of an S3 event, for consumer.KeyFunc. It names the bucket, the object, the kind of event and S3's
// sequencer, as in "photos/cat.jpg@ObjectCreated:Put@0066DA1CBF104C0D51". So each upload of an object is an operation.
//
// An event with several records has one key for all of them. If S3 repeated one of them alone, it would run again.
func S3Key(m *queue.Message) (key string, ignore bool, err error) {
	if isS3Test(string(m.Body)) {
		return "", true, nil
	}
	records, err := readS3Records(m.Body)
	ids := make([]string, len(records))
	for i, r := range records {
		ids[i] = r.id()
	}
	return strings.Join(ids, " "), false, err
}

// An s3Record has the members that a repeat has too.
type s3Record struct {
	EventName string    `json:"eventName"`
	EventTime time.Time `json:"eventTime,omitzero"`
	S3        struct {
		Bucket struct {
			Name string `json:"name"`
		} `json:"bucket"`
		Object struct {
			Key       string `json:"key"`
			Size      int64  `json:"size"`
			ETag      string `json:"eTag"`
			VersionID string `json:"versionId"`
			Sequencer string `json:"sequencer"`
		} `json:"object"`
	} `json:"s3"`
	Replication struct {
		Rule string `json:"replicationRuleId"`
	} `json:"replicationEventData,omitzero"`
}

func (r s3Record) id() string {
	parts := []string{r.S3.Bucket.Name + "/" + r.S3.Object.Key, r.EventName, r.S3.Object.Sequencer}
	if !r.sequenced() {
		parts = append(parts, r.EventTime.UTC().Format(time.RFC3339Nano), r.S3.Object.VersionID, r.Replication.Rule)
	}
	// This keeps the parts apart. S3 has URL-encoded the object's key, so none of its own changes.
	separators := strings.NewReplacer("@", "%40", " ", "+")
	for i, part := range parts {
		parts[i] = separators.Replace(part)
	}
	return strings.TrimRight(strings.Join(parts, "@"), "@")
}

// sampleSequencer is the one in AWS's documentation. LocalStack gives it to every event.
const sampleSequencer = "0055AED6DCD90281E5"

// sequenced reports whether the sequencer tells events apart. S3 promises that only for puts and deletes.
func (r s3Record) sequenced() bool {
	return r.S3.Object.Sequencer != "" && r.S3.Object.Sequencer != sampleSequencer &&
		(strings.HasPrefix(r.EventName, "ObjectCreated:") || strings.HasPrefix(r.EventName, "ObjectRemoved:"))
}

// readS3Records sorts the records by their ids.
func readS3Records(body []byte) ([]s3Record, error) {
	var event struct{ Records []s3Record }
	if json.Unmarshal(body, &event) != nil || len(event.Records) == 0 {
		return nil, errors.New("the body is not an S3 event with Records; if it comes through SNS, set sqs.S3")
	}
	for _, r := range event.Records {
		name := r.S3.Object.Key // encoding/json makes different invalid texts equal.
		if r.S3.Bucket.Name == "" || name == "" || strings.ContainsRune(name, '\ufffd') ||
			!r.sequenced() && r.EventTime.IsZero() {
			return nil, errors.New("a record of the S3 event lacks its bucket, its object, or both sequencer and time")
		}
	}
	slices.SortFunc(event.Records, func(a, b s3Record) int { return strings.Compare(a.id(), b.id()) })
	return event.Records, nil
}

func isS3Test(body string) bool {
	if !strings.Contains(body, `"s3:TestEvent"`) {
		return false
	}
	o, err := jsonvalue.ReadObject(body)
	return err == nil && o.AnyText("Service", "Amazon S3") && o.AnyText("Event", "s3:TestEvent") && !o.Has("Records")
}

func (e Envelope) readS3(m *queue.Message, body string) {
	test := isS3Test(body)
	switch {
	case e != S3:
		if test || strings.Contains(body, `"aws:s3"`) {
			m.Hint = hintS3
		}
		return
	case test:
		m.Ignore = true
		return
	}
	records, err := readS3Records(m.Body)
	if err != nil {
		return
	}
	for i, r := range records {
		backdate(m, r.EventTime, "the S3 event's eventTime")
		records[i].EventTime = time.Time{}
	}
	m.Hint = "set the worker's Key to consumer.KeyFunc(sqs.S3Key)"
	m.Stable, _ = json.Marshal(map[string]any{"Records": records}) // These types always encode.
}
