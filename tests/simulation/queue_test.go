package simulation_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	adapter "github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
)

const workQueue, deadQueue, fifoSuffix = "work", "dead", ".fifo"

// sqsQueue is the SQS implementation of transport.
type sqsQueue struct {
	s          *simulation
	work, dead string // queue names
	url        string

	mu     sync.Mutex
	handed map[string]awstest.Message // delivered messages, keyed by receipt handle
}

func newQueue(s *simulation) (*sqsQueue, error) {
	q := &sqsQueue{s: s, work: workQueue, dead: deadQueue, handed: map[string]awstest.Message{}}
	if s.fifo != nil {
		q.work, q.dead = workQueue+fifoSuffix, deadQueue+fifoSuffix
	}
	policy := fmt.Sprintf(`{"deadLetterTargetArn":%q,"maxReceiveCount":%d}`, arn(q.dead), s.receives)
	_, err := q.make(q.dead, map[string]string{"MessageRetentionPeriod": "1209600"})
	if err == nil {
		q.url, err = q.make(q.work, map[string]string{"VisibilityTimeout": "30", "RedrivePolicy": policy})
	}
	return q, err
}

func (q *sqsQueue) make(name string, attributes map[string]string) (url string, err error) {
	if q.s.fifo != nil {
		attributes["FifoQueue"] = "true"
	}
	out, err := sqs.NewFromConfig(q.s.aws(q.s.server.Client())).CreateQueue(context.Background(),
		&sqs.CreateQueueInput{QueueName: &name, Attributes: attributes})
	if err != nil {
		return "", err
	}
	return *out.QueueUrl, nil
}

func arn(name string) string { return "arn:aws:sqs:us-east-1:000000000000:" + name }

func (q *sqsQueue) source(p *process) (queue.Source, error) {
	return adapter.New(sqs.NewFromConfig(q.s.aws(link{p, q})), q.url, adapter.Config{})
}

func (q *sqsQueue) send(ctx context.Context, p *process, o order) error {
	in := &sqs.SendMessageInput{
		QueueUrl: &q.url, MessageBody: aws.String(o.body()),
		MessageAttributes: map[string]types.MessageAttributeValue{
			queue.DefaultKeyAttribute: {DataType: aws.String("String"), StringValue: aws.String(o.key)},
		},
	}
	if q.s.fifo != nil {
		in.MessageGroupId, in.MessageDeduplicationId = aws.String(groupOf(o.key)), aws.String(rand.Text())
	}
	_, err := sqs.NewFromConfig(q.s.aws(link{p, q})).SendMessage(ctx, in)
	return err
}

func (q *sqsQueue) left() int { return len(q.s.server.Messages(q.work)) }

func (q *sqsQueue) deadLetters() (all []deadLetter) {
	for _, m := range q.s.server.Messages(q.dead) {
		all = append(all, deadLetter{
			orderOf(m.Attributes[queue.DefaultKeyAttribute], m.Body), m.Attributes["Claimonce-Reason"],
		})
	}
	return all
}

// redrive moves the dead letters back to the work queue, as an operator would after an incident.
func (q *sqsQueue) redrive() error {
	_, err := sqs.NewFromConfig(q.s.aws(q.s.server.Client())).StartMessageMoveTask(context.Background(),
		&sqs.StartMessageMoveTaskInput{
			SourceArn: aws.String(arn(q.dead)), DestinationArn: aws.String(arn(q.work)),
		})
	return err
}

// RoundTrip implements [http.RoundTripper]. It sits between the faulty network and the server, so it observes what
// actually happens to each message, regardless of the response a worker gets. It also simulates at-least-once delivery
// by occasionally redelivering a message that is still being processed.
func (q *sqsQueue) RoundTrip(r *http.Request) (*http.Response, error) {
	_, call, _ := strings.Cut(r.Header.Get("X-Amz-Target"), ".")
	ordered := q.s.fifo != nil && call == "SendMessage"
	if call != "ReceiveMessage" && !strings.HasPrefix(call, "DeleteMessage") && !ordered {
		return q.s.server.Client().Do(r)
	}
	sent, err := read(r)
	if err != nil {
		return nil, err
	}
	r.Body = io.NopCloser(bytes.NewReader(sent))
	if ordered {
		return q.s.fifo.send(r, sent)
	}
	before := map[string]awstest.Message{}
	if call != "ReceiveMessage" {
		if q.rejectsDelete() {
			return errorResponse(r, http.StatusForbidden, "AccessDenied"), nil
		}
		before = q.present()
	}
	res, err := q.s.server.Client().Do(r)
	if err != nil || res.StatusCode != http.StatusOK {
		return res, err
	}
	if call != "ReceiveMessage" {
		return res, q.checkDeleted(sent, before)
	}
	if q.s.fifo != nil {
		q.s.fifo.noteDeadLetters(q.deadLetters())
	}
	response, err := io.ReadAll(res.Body)
	res.Body = io.NopCloser(bytes.NewReader(response))
	if err == nil {
		err = q.handOut(response)
	}
	return res, err
}

// rejectsDelete decides whether a delete fails with a non-retryable error. Ordinary network faults are not enough,
// because retries hide most of them from the worker.
func (q *sqsQueue) rejectsDelete() bool {
	return q.s.row.badDeletes && q.s.chaosActive.Load() && q.s.dice.about("rejected deletes").one(2)
}

func (q *sqsQueue) present() map[string]awstest.Message {
	all := map[string]awstest.Message{}
	for _, m := range q.s.server.Messages(q.work) {
		all[m.ID] = m
	}
	return all
}

func (q *sqsQueue) handOut(response []byte) error {
	var got struct {
		Messages []struct{ MessageId, ReceiptHandle string }
	}
	if err := json.Unmarshal(response, &got); err != nil || len(got.Messages) == 0 {
		return err
	}
	present := q.present()
	for _, m := range got.Messages {
		q.mu.Lock()
		q.handed[m.ReceiptHandle] = present[m.MessageId]
		q.mu.Unlock()
		c := q.s.dice.about("redelivery " + present[m.MessageId].Attributes[queue.DefaultKeyAttribute])
		if q.s.chaosActive.Load() && c.one(8) {
			q.s.all.Go(func() { q.again(m.ReceiptHandle, c.upTo(20*time.Second)) })
		}
	}
	return nil
}

// again makes an in-flight message visible after a delay, so that it is redelivered.
func (q *sqsQueue) again(handle string, after time.Duration) {
	<-time.After(after)
	_, err := sqs.NewFromConfig(q.s.aws(q.s.server.Client())).ChangeMessageVisibility(context.Background(),
		&sqs.ChangeMessageVisibilityInput{
			QueueUrl: &q.url, ReceiptHandle: &handle, VisibilityTimeout: 0,
		})
	if err == nil { // An error means that the message was already deleted or redelivered.
		q.mu.Lock()
		defer q.mu.Unlock()
		q.s.note("queue", q.handed[handle].Attributes[queue.DefaultKeyAttribute], "redelivers the message")
	}
}

// checkDeleted checks each message that a delete request actually removed from the queue.
func (q *sqsQueue) checkDeleted(request []byte, before map[string]awstest.Message) error {
	var in struct {
		ReceiptHandle string
		Entries       []struct{ ReceiptHandle string }
	}
	if err := json.Unmarshal(request, &in); err != nil {
		return err
	}
	after := q.present()
	for _, e := range append(in.Entries, struct{ ReceiptHandle string }{in.ReceiptHandle}) {
		q.mu.Lock()
		m, ok := q.handed[e.ReceiptHandle]
		q.mu.Unlock()
		_, was := before[m.ID]
		if _, is := after[m.ID]; ok && was && !is {
			q.s.checkRemoval(orderOf(m.Attributes[queue.DefaultKeyAttribute], m.Body))
		}
	}
	return nil
}

// numGroups is the number of FIFO groups. It is small so that many messages queue up behind a failing one.
const numGroups = 3

func groupOf(key string) string {
	n, _ := strconv.Atoi(strings.TrimPrefix(key, "op-"))
	return fmt.Sprint("group-", n%numGroups)
}

// fifo tracks the order of messages in a FIFO queue, independently of claimonce.
type fifo struct {
	s *simulation

	mu   sync.Mutex
	sent map[string][]order // each group's distinct orders, in the sequence that the queue received them
	dead map[order]int      // number of payments made by the time each order was dead-lettered
}

// send forwards a SendMessage request and records the message's position.
func (f *fifo) send(r *http.Request, body []byte) (*http.Response, error) {
	f.mu.Lock() // Concurrent sends must be recorded in the order in which they are enqueued.
	defer f.mu.Unlock()
	res, err := f.s.server.Client().Do(r)
	if err != nil || res.StatusCode != http.StatusOK {
		return res, err
	}
	var in struct {
		QueueUrl, MessageBody, MessageGroupId string //nolint:revive // The names match the SQS API.
		MessageAttributes                     map[string]struct{ StringValue string }
	}
	if err := json.Unmarshal(body, &in); err != nil {
		return nil, err
	}
	o := orderOf(in.MessageAttributes[queue.DefaultKeyAttribute].StringValue, in.MessageBody)
	_, dead := f.dead[o]
	all := f.sent[in.MessageGroupId]
	switch {
	case strings.HasSuffix(in.QueueUrl, "/"+workQueue+fifoSuffix):
		if !slices.Contains(all, o) {
			f.sent[in.MessageGroupId] = append(all, o)
		}
	case !dead:
		f.dead[o] = len(f.s.provider.Payments())
	}
	return res, nil
}

// noteDeadLetters records new dead letters. It is called after each receive, because that is when SQS itself may move a
// message to the dead-letter queue and unblock its group.
func (f *fifo) noteDeadLetters(all []deadLetter) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, l := range all {
		if _, known := f.dead[l.order]; !known {
			f.dead[l.order] = len(f.s.provider.Payments())
		}
	}
}

// verify checks that each order took effect only after all earlier orders in its group had either taken effect or been
// dead-lettered.
func (f *fifo) verify() {
	f.mu.Lock()
	defer f.mu.Unlock()
	paid := map[order]int{} // index of each order's first payment in the provider's journal
	for i, r := range slices.Backward(f.s.provider.Payments()) {
		n, _ := strconv.Atoi(r.Amount.String())
		paid[order{r.Operation, n, strings.TrimPrefix(r.Reference, r.Operation+" ")}] = i
	}
	for group, all := range f.sent {
		for i, o := range all {
			at, ok := paid[o]
			for _, ahead := range all[:i] {
				first, done := paid[ahead]
				out, dead := f.dead[ahead]
				inTime := done && first < at || dead && out <= at
				if ok && !inTime {
					f.s.complain(o.key,
						"took effect before %s, which was sent before it in %s and had not been dead-lettered",
						ahead.key, group)
					f.s.complain(ahead.key, "was overtaken by %s", o.key) // Include its history in the report.
				}
			}
		}
	}
}
