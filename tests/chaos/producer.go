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
	"github.com/claimonce/claimonce/internal/stdext/backoff"
	"github.com/claimonce/claimonce/queue"
)

// An operationMessage asks for an operation, on one transport.
type operationMessage struct {
	key   dedupe.Key
	body  string
	kafka bool
	dueAt time.Time // of a copy: not sent before this
}

// A producer generates the chaos test's payment requests, with deliberate duplicates. Each is for one route, the
// workers' handler for refunds, charges or payouts. Some ask for a hold, which reserves the amount first. The producer
// sends each message until the broker has accepted it.
//
// Every operation that it makes is in orders, which the final check (the verdict) takes as the truth. All messages of
// one operation have the same body. One goroutine uses the producer, except that the batches of a send count their
// retries in parallel.
type producer struct {
	name    string // begins each key
	queue   string // URL
	sqs     *awssqs.Client
	kafka   *kgo.Client
	rng     *rand.Rand
	oneStep bool // No operation has a hold, because a consumer.Call, which makes only one call, may get it.

	orders map[dedupe.Key]expectedOperation
	copies []operationMessage // to be resent later, as a restarted producer would

	// The rest are counts for the result.
	keys           int
	sharedKey      int // operations whose key another route has too
	sameBody       int // the part of sharedKey whose bodies are equal too
	bothTransports int // operations that go over both transports
	messages       int
	records        int // the part of messages that goes to Kafka

	mu           sync.Mutex // guards retried
	retriedCalls int        // calls that brought no response, and were sent again
}

// oneIn is true once in n times.
func (p *producer) oneIn(n int) bool { return p.rng.IntN(n) == 0 }

// nextOperations makes a key, and up to limit operations that share it. It returns the messages to send now.
//
// A key goes to one, two or all routes. So a message that takes a wrong route either passes for a duplicate and is
// lost, or has an effect that nobody has asked for. With equal bodies, not even the record's hash of the request could
// reveal the mix-up.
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

// newRandomRequest draws a request, and returns it with what the verdict must know about it.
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

// pickProviderFault picks the part of a reference that makes the provider fail: see fakebank.Payment.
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

// maybeDuplicate returns the messages to send now. One message in ten also goes over the other transport at once.
// Another one in ten is sent again within a minute, over either transport.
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

// takeDueDuplicates takes the copies whose time has come; all of them at the end.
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

// send returns when each message was accepted, or ctx has ended.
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

// kafkaRecord leaves the route out of the record's key, so that operations with one key meet in one partition.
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
