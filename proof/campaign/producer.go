package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/queue"
)

// A message asks for an operation, on one transport.
type message struct {
	key, body string
	kafka     bool
	due       time.Time // of a copy: not sent before this
}

// A producer makes operations and sends them until each was accepted.
type producer struct {
	name   string
	queue  string
	sqs    *awssqs.Client
	kafka  *kgo.Client
	rng    *rand.Rand
	copies []message // to be resent later, as a restarted producer would

	oneStep bool // No operation has a hold, because a Call may get it.

	made                     int
	orders                   map[string]order // by key
	messages, again, retried int              // retried: calls that brought no answer, sent again with the same keys
	records                  int              // of the messages, those to Kafka
	both                     int
	mu                       sync.Mutex // guards retried
}

// word picks the part of a reference that makes the provider fail: see psp.Payment.
func (p *producer) word() string {
	switch n := p.rng.IntN(1000); {
	case n < 5:
		return "declined"
	case n < 10:
		return "down"
	case n < 12:
		return "timeout"
	case n < 14:
		return "late"
	case n < 15:
		return "lost"
	}
	return "ok"
}

// next makes an operation, and the messages that ask for it now.
func (p *producer) next(now time.Time) []message {
	p.made++
	m := message{key: p.key(p.made), kafka: p.rng.IntN(2) == 0}
	hold, word := "", p.word()
	o := order{twoSteps: p.rng.IntN(3) == 0 && !p.oneStep, declined: word == "declined"}
	if o.twoSteps {
		first := p.word()
		hold, o.holdDeclined = fmt.Sprintf("%s-%s-%s", stepHold, m.key, first), first == "declined"
	}
	p.orders[m.key] = o
	before, after := 0, 0
	if p.rng.IntN(4) == 0 {
		before, after = p.rng.IntN(400), p.rng.IntN(400)
	}
	m.body = fmt.Sprintf(`{"reference":"%s-%s","hold":%q,"amount":"%d.50","currency":"EUR","before":%d,"after":%d}`,
		m.key, word, hold, 1+p.rng.IntN(500), before, after)
	all := []message{m}
	twin := m
	switch n := p.rng.IntN(100); {
	case n < 10: // the same over both transports, at once
		p.both++
		twin.kafka = !m.kafka
		all = append(all, twin)
	case n < 20: // later, wherever
		if twin.kafka = p.rng.IntN(2) == 0; twin.kafka != m.kafka {
			p.both++
		}
		twin.due = now.Add(time.Duration(p.rng.IntN(60_000)) * time.Millisecond)
		p.copies = append(p.copies, twin)
	}
	return all
}

// due takes the copies whose time has come; all of them at the end.
func (p *producer) due(now time.Time, end bool) (due []message) {
	var rest []message
	for _, m := range p.copies {
		if end || !m.due.After(now) {
			due = append(due, m)
		} else {
			rest = append(rest, m)
		}
	}
	p.copies = rest
	p.again += len(due)
	return due
}

const entries = 10 // of a batch of SQS

// send returns when each message was accepted, or ctx has ended.
func (p *producer) send(ctx context.Context, all []message) error {
	p.messages += len(all)
	var records []*kgo.Record
	var entry []types.SendMessageBatchRequestEntry
	created := time.Now().UTC().Format(time.RFC3339)
	for i, m := range all {
		if m.kafka {
			records = append(records, &kgo.Record{
				Key:   []byte(m.key),
				Value: []byte(m.body),
				Headers: []kgo.RecordHeader{
					{Key: queue.DefaultKeyAttribute, Value: []byte(m.key)},
					{Key: queue.DefaultCreatedAtAttribute, Value: []byte(created)},
				},
			})
			continue
		}
		text := func(s string) types.MessageAttributeValue {
			return types.MessageAttributeValue{DataType: aws.String("String"), StringValue: &s}
		}
		entry = append(entry, types.SendMessageBatchRequestEntry{
			Id: aws.String(strconv.Itoa(i)), MessageBody: &m.body,
			MessageAttributes: map[string]types.MessageAttributeValue{
				queue.DefaultKeyAttribute: text(m.key), queue.DefaultCreatedAtAttribute: text(created),
			},
		})
	}
	p.records += len(records)
	var wg sync.WaitGroup
	for len(entry) > 0 {
		n := min(entries, len(entry))
		batch := entry[:n]
		entry = entry[n:]
		wg.Go(func() { p.batch(ctx, batch) })
	}
	for ctx.Err() == nil && len(records) > 0 {
		var failed []*kgo.Record
		for _, r := range p.kafka.ProduceSync(ctx, records...) {
			if r.Err != nil {
				failed = append(failed, &kgo.Record{
					Key: r.Record.Key, Value: r.Record.Value, Headers: r.Record.Headers,
				})
			}
		}
		p.failed(len(failed))
		records = failed
	}
	wg.Wait()
	return context.Cause(ctx)
}

func (p *producer) batch(ctx context.Context, batch []types.SendMessageBatchRequestEntry) {
	for ctx.Err() == nil && len(batch) > 0 {
		out, err := p.sqs.SendMessageBatch(ctx, &awssqs.SendMessageBatchInput{QueueUrl: &p.queue, Entries: batch})
		if err != nil {
			p.failed(1)
			retry.Sleep(ctx, 100*time.Millisecond)
			continue
		}
		refused := map[string]bool{}
		for _, f := range out.Failed {
			refused[aws.ToString(f.Id)] = true
		}
		var left []types.SendMessageBatchRequestEntry
		for _, e := range batch {
			if refused[*e.Id] {
				left = append(left, e)
			}
		}
		batch = left
	}
}

func (p *producer) failed(n int) {
	p.mu.Lock()
	p.retried += n
	p.mu.Unlock()
}

func (p *producer) key(n int) string { return fmt.Sprintf("%s-%d", p.name, n) }
