package workerdemo

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strconv"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/queue"
)

// A requestSender sends requests and returns their message IDs.
type requestSender = func(context.Context, []inputMessage) ([]string, error)

// sendSQS sends requests as a producer would.
func sendSQS(client *awssqs.Client, url string, o options) requestSender {
	return func(ctx context.Context, reqs []inputMessage) ([]string, error) {
		in := &awssqs.SendMessageBatchInput{QueueUrl: &url}
		for i, r := range reqs {
			e := types.SendMessageBatchRequestEntry{
				Id: aws.String(strconv.Itoa(i)), MessageBody: aws.String(string(r.payload())),
				MessageAttributes: map[string]types.MessageAttributeValue{},
			}
			for name, v := range r.Attributes {
				e.MessageAttributes[name] = types.MessageAttributeValue{DataType: aws.String("String"), StringValue: &v}
			}
			if o.sns {
				if err := wrapAsSNS(&e, r); err != nil {
					return nil, err
				}
			}
			if o.fifo {
				setFIFOGroupByCharge(&e, r)
			}
			in.Entries = append(in.Entries, e)
		}
		out, err := client.SendMessageBatch(ctx, in)
		if err != nil {
			return nil, err
		}
		if len(out.Failed) > 0 {
			return nil, fmt.Errorf("%d of %d messages were rejected: %s",
				len(out.Failed), len(reqs), aws.ToString(out.Failed[0].Message))
		}
		var ids []string
		for _, s := range out.Successful {
			ids = append(ids, aws.ToString(s.MessageId))
		}
		return ids, nil
	}
}

// setFIFOGroupByCharge puts all refunds of a charge in the same message group. Each message gets a unique deduplication
// ID, because otherwise SQS would drop the intentional duplicates within its five-minute deduplication window.
func setFIFOGroupByCharge(e *types.SendMessageBatchRequestEntry, r inputMessage) {
	e.MessageGroupId = aws.String(cmp.Or(r.chargeID(), "unreadable"))
	e.MessageDeduplicationId = aws.String(rand.Text())
}

// wrapAsSNS wraps a message as SNS does without raw delivery. The attributes move into the body.
// https://docs.aws.amazon.com/sns/latest/dg/sns-message-and-json-formats.html#http-notification-json
func wrapAsSNS(e *types.SendMessageBatchRequestEntry, r inputMessage) error {
	type attribute struct{ Type, Value string }
	envelope := struct {
		Type, MessageId, TopicArn, Message string
		Timestamp                          time.Time
		MessageAttributes                  map[string]attribute
	}{
		Type: "Notification", MessageId: rand.Text(), TopicArn: "arn:aws:sns:us-east-1:000000000000:refunds",
		Message: string(r.payload()), Timestamp: time.Now().UTC().Truncate(time.Millisecond),
		MessageAttributes: map[string]attribute{},
	}
	for name, v := range r.Attributes {
		envelope.MessageAttributes[name] = attribute{"String", v}
	}
	body, err := json.Marshal(envelope)
	e.MessageBody = aws.String(string(body))
	e.MessageAttributes = nil
	return err
}

//go:embed refunds.jsonl
var bundledInput []byte

// inputMessage is one line of the input: a message as a producer would send it.
type inputMessage struct {
	Attributes map[string]string `json:"attributes"`
	Body       json.RawMessage   `json:"body"` // sent verbatim
	Text       string            `json:"text"` // used instead of Body for a payload that is not JSON
}

func (m inputMessage) payload() []byte {
	if m.Text != "" {
		return []byte(m.Text)
	}
	return m.Body
}

// chargeID returns the request's charge ID, or "" if the body is malformed.
func (m inputMessage) chargeID() string {
	var body struct{ Charge string }
	_ = json.Unmarshal(m.payload(), &body) // Malformed requests are sent too. The worker must reject them.
	return body.Charge
}

// readInput reads the requests and appends runName to their keys.
func readInput(path, runName string) ([]inputMessage, error) {
	data := bundledInput
	if path != "" {
		var err error
		if data, err = os.ReadFile(path); err != nil {
			return nil, fmt.Errorf("reading the input: %w", err)
		}
	}
	var reqs []inputMessage
	createdAt := time.Now().UTC().Format(time.RFC3339)
	lines := bufio.NewScanner(bytes.NewReader(data))
	lines.Buffer(nil, 1<<20)
	for n := 1; lines.Scan(); n++ {
		if len(bytes.TrimSpace(lines.Bytes())) == 0 {
			continue
		}
		var r inputMessage
		if err := json.Unmarshal(lines.Bytes(), &r); err != nil {
			return nil, fmt.Errorf("input line %d: %w; each line must be an object with attributes and body", n, err)
		}
		if len(r.payload()) == 0 {
			return nil, fmt.Errorf("input line %d has neither body nor text", n)
		}
		if key, ok := r.Attributes[queue.DefaultKeyAttribute]; ok {
			r.Attributes[queue.DefaultKeyAttribute] = key + "-" + runName
		}
		if r.Attributes == nil {
			r.Attributes = map[string]string{}
		}
		if _, ok := r.Attributes[queue.DefaultCreatedAtAttribute]; !ok {
			r.Attributes[queue.DefaultCreatedAtAttribute] = createdAt // set once, before the first send attempt
		}
		reqs = append(reqs, r)
	}
	if len(reqs) == 0 {
		return nil, errors.New("the input is empty")
	}
	return reqs, lines.Err()
}
