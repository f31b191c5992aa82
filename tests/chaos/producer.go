package main

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/std/backoff"
	"github.com/claimonce/claimonce/queue"
)

// An operationMessage is a message that requests an operation, to be sent over either SQS or Kafka.
type operationMessage struct {
	key   dedupe.Key
	body  string
	kafka bool
	dueAt time.Time // earliest time to send a delayed duplicate
}

// A producer generates the chaos test's payment requests, including deliberate duplicates. Each request is a refund, a
// charge or a payout, and some include a hold that reserves the amount first. The producer retries each message until
// the broker accepts it.
//
// Every generated operation is recorded in orders, the source of truth for the final verdict. All messages for an
// operation have the same body. Only the retry counter is safe for concurrent use, because batches are sent in
// parallel.
type producer struct {
	name    string // key prefix
	queue   string // URL
	sqs     *awssqs.Client
	kafka   *kgo.Client
	rng     *rand.Rand
	oneStep bool // Omit holds, because any operation may be handled by a single-step consumer.Call.

	orders map[dedupe.Key]expectedOperation
	copies []operationMessage // delayed duplicates, which simulate a producer resending after a restart

	// The remaining fields are counters for the final report.
	keys           int
	sharedKey      int // operations that share their key with an operation on another route
	sameBody       int // operations that share both their key and their body
	bothTransports int // operations sent over both SQS and Kafka
	messages       int
	records        int // messages sent to Kafka

	mu           sync.Mutex // guards retriedCalls
	retriedCalls int        // unacknowledged sends that were retried
}

// oneIn returns true with probability 1/n.
func (p *producer) oneIn(n int) bool { return p.rng.IntN(n) == 0 }

// nextOperations generates a key and up to limit operations that share it. It returns the messages to send now.
//
// Each key is used on one, two or all three routes, so a misrouted message is either mistaken for a duplicate and lost,
// or causes an unexpected effect. When the bodies are identical too, not even the request hash in the record can reveal
// the mix-up.
func (p *producer) nextOperations(now time.Time, limit int) []operationMessage {
	p.keys++
	id := fmt.Sprintf("%s-%d", p.name, p.keys)
	routes := routeNames()
	p.rng.Shuffle(len(routes), func(i, j int) { routes[i], routes[j] = routes[j], routes[i] })
	routes = routes[:min(1+p.rng.IntN(len(routes)), limit)]
	sameBody := len(routes) > 1 && p.oneIn(2)
	if len(routes) > 1 {
		p.sharedKey += len(routes)
	}
	if sameBody {
		p.sameBody += len(routes)
	}

	var all []operationMessage
	var o expectedOperation
	var body string
	for i, route := range routes {
		switch {
		case !sameBody:
			o, body = p.newRandomRequest(id, route != routePayout)
		case i == 0:
			o, body = p.newRandomRequest(id, !slices.Contains(routes, routePayout))
		}
		key := dedupe.Key{Operation: route, ID: id}
		p.orders[key] = o
		all = append(all, p.maybeDuplicate(operationMessage{key: key, body: body, kafka: p.oneIn(2)}, now)...)
	}
	return all
}

// newRandomRequest generates a random request and returns its expected outcome and its message body.
func (p *producer) newRandomRequest(id string, mayHold bool) (o expectedOperation, body string) {
	const maxAmount, maxWorkMillis = 500, 400
	word := p.pickProviderFault()
	o = expectedOperation{
		amount:   json.Number(fmt.Sprintf("%d.50", 1+p.rng.IntN(maxAmount))),
		twoSteps: mayHold && !p.oneStep && p.oneIn(2),
		declined: word == "declined",
	}
	hold := ""
	if o.twoSteps {
		holdWord := p.pickProviderFault()
		hold = fmt.Sprintf("%s-%s-%s", stepHold, id, holdWord)
		o.holdDeclined = holdWord == "declined"
	}
	before, after := 0, 0
	if p.oneIn(4) {
		before, after = p.rng.IntN(maxWorkMillis), p.rng.IntN(maxWorkMillis)
	}
	return o, fmt.Sprintf(`{"reference":"%s-%s","hold":%q,"amount":%q,"currency":"EUR","before":%d,"after":%d}`,
		id, word, hold, o.amount, before, after)
}

// pickProviderFault picks a keyword for the payment reference that tells the provider how to fail, if at all. See
// fakebank.Payment.
func (p *producer) pickProviderFault() string {
	switch perMille := p.rng.IntN(1000); {
	case perMille < 5:
		return "declined"
	case perMille < 10:
		return "down"
	case perMille < 12:
		return "timeout"
	case perMille < 14:
		return "late"
	case perMille < 15:
		return "lost"
	}
	return "ok"
}

// maybeDuplicate randomly duplicates m and returns the messages to send now. 10% of messages are sent over both
// transports at once, and another 10% are resent within a minute over a random transport.
func (p *producer) maybeDuplicate(m operationMessage, now time.Time) []operationMessage {
	duplicate := m
	switch percent := p.rng.IntN(100); {
	case percent < 10:
		p.bothTransports++
		duplicate.kafka = !m.kafka
		return []operationMessage{m, duplicate}
	case percent < 20:
		duplicate.kafka = p.oneIn(2)
		if duplicate.kafka != m.kafka {
			p.bothTransports++
		}
		duplicate.dueAt = now.Add(time.Duration(p.rng.Int64N(int64(time.Minute))))
		p.copies = append(p.copies, duplicate)
	}
	return []operationMessage{m}
}

// takeDueDuplicates removes and returns the delayed duplicates that are due, or all of them if end is true.
func (p *producer) takeDueDuplicates(now time.Time, end bool) (due []operationMessage) {
	var rest []operationMessage
	for _, m := range p.copies {
		if end || !m.dueAt.After(now) {
			due = append(due, m)
		} else {
			rest = append(rest, m)
		}
	}
	p.copies = rest
	return due
}

const sqsBatchSize = 10

// send sends the messages and blocks until all of them have been accepted or ctx is done.
func (p *producer) send(ctx context.Context, all []operationMessage) error {
	var records []*kgo.Record
	var entries []types.SendMessageBatchRequestEntry
	now := time.Now()
	for i, m := range all {
		if m.kafka {
			records = append(records, m.kafkaRecord(now))
		} else {
			entries = append(entries, m.sqsEntry(strconv.Itoa(i), now))
		}
	}
	p.messages += len(all)
	p.records += len(records)
	var wg sync.WaitGroup
	for batch := range slices.Chunk(entries, sqsBatchSize) {
		wg.Go(func() { p.sendBatch(ctx, batch) })
	}
	p.sendRecords(ctx, records)
	wg.Wait()
	return context.Cause(ctx)
}

func (m operationMessage) attributes(now time.Time) map[string]string {
	return map[string]string{
		queue.DefaultOperationAttribute: m.key.Operation,
		queue.DefaultKeyAttribute:       m.key.ID,
		queue.DefaultCreatedAtAttribute: now.UTC().Format(time.RFC3339),
	}
}

// kafkaRecord converts m to a Kafka record. The record key omits the route so that operations with the same idempotency
// key land in the same partition.
func (m operationMessage) kafkaRecord(now time.Time) *kgo.Record {
	r := &kgo.Record{Key: []byte(m.key.ID), Value: []byte(m.body)}
	for name, value := range m.attributes(now) {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: name, Value: []byte(value)})
	}
	return r
}

func (m operationMessage) sqsEntry(id string, now time.Time) types.SendMessageBatchRequestEntry {
	attributes := map[string]types.MessageAttributeValue{}
	for name, value := range m.attributes(now) {
		attributes[name] = types.MessageAttributeValue{DataType: aws.String("String"), StringValue: &value}
	}
	return types.SendMessageBatchRequestEntry{Id: &id, MessageBody: &m.body, MessageAttributes: attributes}
}

func (p *producer) sendRecords(ctx context.Context, records []*kgo.Record) {
	for ctx.Err() == nil && len(records) > 0 {
		var failed []*kgo.Record
		for _, r := range p.kafka.ProduceSync(ctx, records...) {
			if r.Err != nil {
				failed = append(failed, &kgo.Record{
					Key: r.Record.Key, Value: r.Record.Value, Headers: r.Record.Headers,
				})
			}
		}
		p.countRetries(len(failed))
		records = failed
	}
}

func (p *producer) sendBatch(ctx context.Context, batch []types.SendMessageBatchRequestEntry) {
	for ctx.Err() == nil && len(batch) > 0 {
		out, err := p.sqs.SendMessageBatch(ctx, &awssqs.SendMessageBatchInput{QueueUrl: &p.queue, Entries: batch})
		if err != nil {
			p.countRetries(1)
			backoff.Sleep(ctx, 100*time.Millisecond)
			continue
		}
		rejected := map[string]bool{}
		for _, f := range out.Failed {
			rejected[aws.ToString(f.Id)] = true
		}
		var left []types.SendMessageBatchRequestEntry
		for _, e := range batch {
			if rejected[*e.Id] {
				left = append(left, e)
			}
		}
		batch = left
	}
}

func (p *producer) countRetries(n int) {
	p.mu.Lock()
	p.retriedCalls += n
	p.mu.Unlock()
}
