package sqs

import (
	"context"
	"maps"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/consumer"
)

// DeadLetterURL gives the queue's dead-letter queue, "" if it has none.
func (s *Source) DeadLetterURL(ctx context.Context) (string, error) {
	f, err := s.known(ctx)
	return f.deadLetterURL, err
}

// Redrive implements [consumer.Redriver] for a source that receives from a dead-letter queue. queueURL is where the message goes.
//
// It goes there with the attributes that it had at first, the one that [AttributeAll] took in among them, and with [AttributeSent], without
// which it would look young. On a FIFO queue it is the last of its group; [Config].KeptBefore tells how old it can be there.
func (s *Source) Redrive(ctx context.Context, m *consumer.Message, queueURL string) error {
	const what = "redrive a message of"
	d, err := s.deliveryOf(what, m)
	if err != nil {
		return err
	}
	if err := d.now().over(); err != nil { // whoever has it by now decides about it
		return s.explain(what, err)
	}
	if err := sameKind(queueURL, s.url); err != nil {
		return s.explain(what, err)
	}
	if err := s.stillHeld(ctx, m, d); err != nil {
		return err
	}
	in := d.input(queueURL, d.body, d.first(s.sentAtEarliest(d), m.Needed))
	in.MessageSystemAttributes = d.trace()
	if _, err := s.client.SendMessage(ctx, in); err != nil {
		return s.explainOf("redrive a message to", nameOf(queueURL), err)
	}
	return s.Ack(ctx, m)
}

// sentAtEarliest is when a dead letter was first sent, as far as that is known.
func (s *Source) sentAtEarliest(d *delivery) time.Time {
	if d.undated && s.cfg.KeptBefore == 0 && isFIFO(s.url) {
		return d.sent.Add(-longestRetention)
	}
	return d.sent
}

// first are the message's attributes as they were before it became a dead letter, and the time of its sending. Where ten leave no room for that
// one, it stays folded in: whoever receives it puts it back.
func (d *delivery) first(sent time.Time, needed []string) map[string]types.MessageAttributeValue {
	all := maps.Clone(d.past.original)
	if all == nil {
		all = map[string]types.MessageAttributeValue{}
	}
	if sent.IsZero() {
		return all
	}
	stamp := sent.UTC().Format(sentLayout)
	if _, unread := all[AttributeSent]; unread { // it is refused for that
		return all
	}
	if len(all) < maxAttributes {
		all[AttributeSent] = types.MessageAttributeValue{DataType: aws.String("String"), StringValue: &stamp}
		return all
	}
	name := sheet{original: all, needed: needed}.leastNeeded()
	text, err := foldIn(map[string]string{AttributeSent: stamp}, name, all[name])
	if err != nil { // texts only
		return all
	}
	delete(all, name)
	all[AttributeAll] = types.MessageAttributeValue{DataType: aws.String("String"), StringValue: &text}
	return all
}
