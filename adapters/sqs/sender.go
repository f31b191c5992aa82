package sqs

import (
	"context"
	"errors"
	"fmt"

	"github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/awshttp"
	"github.com/claimonce/claimonce/queue"
)

// A Sender sends what operations give to [outbox.Send] to SQS queues, standard and FIFO: [dedupe.Outgoing].To is the queue's URL.
// It is a [outbox.Sender], for the Config of a consumer or of a ledger:
//
//	sender, err := sqs.OpenSender(ctx, sqs.SenderConfig{})
//	cfg := consumer.Config{OnAbandoned: …, Sender: sender}
//
// # Attributes
//
// Each message carries its own key and the time at which the handler made it, under the names that a consumer looks at by default; the
// tenant of the operation, if it has one, as Tenant; the key of the operation that sent it, as Operation-Key, so that a reply finds its
// request; and Idempotent-Replayed: true if it may have been sent before. Beside them there is room for five attributes of its own.
//
// A consumer looks at no tenant by default: where operations have tenants, whoever receives their messages must say
// [consumer.TenantAttribute]("Tenant"). Else equal keys of two tenants meet in one scope, and the second is taken for a duplicate.
//
// # How often
//
// At least once: an answer that is lost, a crash, and whoever finds that a message may not have been sent, sends it again with the same key,
// body and ID, so that a consumer which looks at keys takes it once. A FIFO queue drops a repeat within five minutes by itself,
// since the ID is its deduplication id.
//
// # Order
//
// To a standard queue messages go in batches. Of a FIFO queue's group each is sent when the one before it was accepted, and none after one
// that was not: what fails is sent again later, with all that follow it.
//
// # Cost
//
// One SendMessageBatch for up to ten messages of a queue, which SQS bills as one request for each 64 KiB begun; a FIFO queue takes as many
// as its largest group has messages. What fails through no fault of its own is sent up to five times, alone. No other calls are made.
//
// A Sender has no state, starts no goroutine and needs no closing. It is safe for concurrent use.
type Sender struct {
	client *sqs.Client
	cfg    SenderConfig
}

// OpenSender uses the SDK's usual environment (profile, region, AWS_ENDPOINT_URL and so on). It makes no call to SQS: whether a queue is
// there the first message tells.
func OpenSender(ctx context.Context, cfg SenderConfig) (*Sender, error) {
	env, err := environment(ctx, "the sender", "")
	if err != nil {
		return nil, err
	}
	return NewSender(sqs.NewFromConfig(env), cfg)
}

// NewSender uses a client's configuration; the client itself stays the caller's. It makes no call.
func NewSender(client *sqs.Client, cfg SenderConfig) (*Sender, error) {
	cfg = cfg.withDefaults()
	err := cfg.validate()
	if client == nil {
		err = errors.Join(errors.New("the client is nil"), err)
	}
	if err != nil {
		return nil, fmt.Errorf("sqs: sender: %w: %w", queue.ErrSetup, err)
	}
	own := sqs.New(client.Options(), func(o *sqs.Options) { o.HTTPClient = awshttp.Wrap(o.HTTPClient) })
	return &Sender{own, cfg}, nil
}

// Send sends all messages of an operation and returns when SQS has accepted them: see [Sender]. What SQS would refuse of any of them is an
// error before the first is sent, as [Sender.Check] would have said. An error means that some may not have been sent; one of
// [queue.ErrSetup] says what a person has to do first. A queue that fails keeps no other queue's messages back.
func (s *Sender) Send(ctx context.Context, d outbox.Dispatch) error {
	all, err := s.posts(d)
	if err != nil {
		return err
	}
	var queues []string
	posts := map[string][]post{}
	for i, o := range d.Messages {
		if posts[o.To] == nil {
			queues = append(queues, o.To)
		}
		posts[o.To] = append(posts[o.To], all[i])
	}
	var errs []error
	for _, queue := range queues {
		errs = append(errs, s.sendTo(ctx, queue, posts[queue]))
	}
	return errors.Join(errs...)
}

func (s *Sender) posts(d outbox.Dispatch) (all []post, err error) {
	for i, o := range d.Messages {
		p, err := s.post(d, o)
		if err != nil {
			return nil, fmt.Errorf("sqs: outgoing message %d of %d: %w", i+1, len(d.Messages), err)
		}
		all = append(all, p)
	}
	return all, nil
}

func (s *Sender) sendTo(ctx context.Context, queue string, posts []post) error {
	if !isFIFO(queue) {
		var errs []error
		for _, batch := range batches(posts) {
			errs = append(errs, s.sendBatch(ctx, queue, batch)...)
		}
		return errors.Join(errs...)
	}
	return s.sendInOrder(ctx, queue, posts)
}

// sendInOrder sends the first of each group, then the second, and so on. Two of a group never share a batch: SQS may accept the second and
// not the first, and the order would be lost.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/sqs-batch-api-actions.html
func (s *Sender) sendInOrder(ctx context.Context, queue string, posts []post) error {
	var failed []error
	stopped := map[string]bool{}
	for len(posts) > 0 {
		var now, later []post
		in := map[string]bool{}
		for _, p := range posts {
			switch {
			case stopped[p.group]:
			case in[p.group]:
				later = append(later, p)
			default:
				in[p.group] = true
				now = append(now, p)
			}
		}
		for _, batch := range batches(now) {
			for i, err := range s.sendBatch(ctx, queue, batch) {
				if err != nil {
					stopped[batch[i].group] = true
					failed = append(failed, err)
				}
			}
		}
		posts = later
	}
	return errors.Join(failed...)
}

// batches cuts posts into calls that SQS takes: at most ten, and no more bytes than one message may have.
func batches(posts []post) (all [][]post) {
	start, size := 0, 0
	for i, p := range posts {
		if i-start == batchLimit || i > start && size+p.size > largestMessage {
			all = append(all, posts[start:i])
			start, size = i, 0
		}
		size += p.size
	}
	if start < len(posts) {
		all = append(all, posts[start:])
	}
	return all
}
