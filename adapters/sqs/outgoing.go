package sqs

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/internal/letter"
	"github.com/claimonce/claimonce/internal/setting"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// A post is an outgoing message as SQS takes it.
type post struct {
	group string // FIFO queues only
	size  int    // bytes that SQS counts
	entry types.SendMessageBatchRequestEntry
}

// ownRoom is the largest size of the sender's five attributes, with keys of 255 characters and a tenant of 128 bytes.
const ownRoom = 2 << 10

// letterRoom is how much less than 1 MiB a work queue should accept, so that the reason fits into a dead letter.
const letterRoom = 8 << 10

// Check implements [store.Sender].
// It wraps [queue.ErrSetup] if SQS would refuse a message, so the handler learns of it before the operation completes.
// Check makes no call. So it cannot detect a missing queue, or one that takes less than 1 MiB.
func (s *Sender) Check(d store.Dispatch) error {
	// The region comes from the environment, which nobody may have read yet.
	ctx, cancel := context.WithTimeout(context.Background(), callTime)
	defer cancel()
	if err := s.connected.Do(ctx); err != nil {
		return guard.Loggable(err)
	}
	_, err := s.posts(d)
	return guard.Loggable(err)
}

func (s *Sender) check(o dedupe.Outgoing) error {
	var p setting.Problems
	region := regionOf(o.To)
	p.If(!isURL(o.To), "To is %q, which is not a queue URL; "+
		"it looks like https://sqs.eu-west-1.amazonaws.com/123456789012/replies", o.To)
	p.If(region != "" && region != s.client.Options().Region,
		"the queue is in region %s, but the sender's client is set to %q; give that region a sender of its own",
		region, s.client.Options().Region)
	p.If(len(o.Body) == 0, "the body is empty, which SQS refuses")
	p.If(!textOK(string(o.Body)),
		"the body has characters that SQS rejects; encode it, for example as base64")
	own := len(reservedBySender())
	if o.Operation != "" {
		own++
	}
	p.If(!textOK(o.Operation), "the operation's name has characters that SQS rejects")
	p.If(len(o.Attributes) > maxAttributes-own,
		"it has %d attributes; SQS takes %d, of which %d are the sender's: put them into the body",
		len(o.Attributes), maxAttributes, own)
	size := len(o.Body) + len(o.Operation)
	for name, v := range o.Attributes {
		size += len(name) + len(v) + len(stringType)
		why := badName(name)
		p.If(why != "", "the attribute's name %q %s", name, why)
		p.If(s.isReserved(name), "the attribute %s is set by the sender", name)
		p.If(!textOK(v), "the attribute %s has characters that SQS rejects", name)
	}
	const limit = largestMessage - ownRoom - letterRoom
	p.If(size > limit,
		"body and attributes have %d bytes, the limit is %d: keep the data elsewhere and send a reference",
		size, limit)
	if len(p) > 0 {
		return fmt.Errorf("sqs: message to %s: %w: %w", nameOf(o.To), queue.ErrSetup, errors.Join(p...))
	}
	return nil
}

func (s *Sender) isReserved(name string) bool {
	for _, r := range reservedBySender() {
		if strings.EqualFold(r, name) {
			return true
		}
	}
	return letter.IsReserved(name) || strings.EqualFold(name, queue.DefaultOperationAttribute)
}

const stringType = "String"

// respelled changes what SQS would refuse, where another spelling means the same. Customers choose these texts, and a
// handler usually sends after its effect. A refusal would leave the operation half done.
func respelled(o dedupe.Outgoing) dedupe.Outgoing {
	if o.Group != "" && !isGroup(o.Group) {
		o.Group = fmt.Sprintf("%x", sha256.Sum256([]byte(o.Group)))
	}
	// Of the characters that SQS rejects, valid JSON can hold only these two, and only inside a string.
	if bytes.ContainsAny(o.Body, "\ufffe\uffff") && json.Valid(o.Body) {
		o.Body = []byte(strings.NewReplacer("\ufffe", `\ufffe`, "\uffff", `\uffff`).Replace(string(o.Body)))
	}
	return o
}

func (s *Sender) post(d store.Dispatch, o dedupe.Outgoing) (post, error) {
	o = respelled(o)
	if err := s.check(o); err != nil {
		return post{}, err
	}
	if !textOK(d.Key.Tenant) {
		return post{}, fmt.Errorf("%w: the operation's tenant has characters that SQS rejects, "+
			"and without it the message would be another tenant's",
			queue.ErrSetup)
	}
	attrs := map[string]types.MessageAttributeValue{}
	set := func(name, v string) {
		if v != "" { // SQS refuses an empty value.
			attrs[name] = types.MessageAttributeValue{DataType: aws.String(stringType), StringValue: &v}
		}
	}
	for name, v := range o.Attributes {
		set(name, v)
	}
	set(queue.DefaultOperationAttribute, o.Operation)
	set(queue.DefaultKeyAttribute, o.Key)
	set(queue.DefaultTenantAttribute, d.Key.Tenant)
	if !o.CreatedAt.IsZero() {
		set(queue.DefaultCreatedAtAttribute, letter.FormatTime(o.CreatedAt))
	}
	if textOK(d.Key.ID) { // a key rule may allow characters that SQS does not
		set(attributeOperationKey, d.Key.ID)
	}
	if d.Replayed {
		set(attributeReplayed, "true")
	}
	p := post{
		size:  len(o.Body) + sizeOf(attrs),
		entry: types.SendMessageBatchRequestEntry{MessageBody: aws.String(string(o.Body)), MessageAttributes: attrs},
	}
	p.address(d.Key.Tenant, o)
	return p, nil
}

// address sets the group and deduplication id. A FIFO queue needs a group, so by default each key gets its own.
// Customers choose keys, so the group includes the tenant. It is a hash, because a key can be too long for a group.
// It includes the operation too, or a refund that waits for its bank would hold up the mail with the same key.
func (p *post) address(tenant string, o dedupe.Outgoing) {
	p.group = o.Group
	if isFIFO(o.To) {
		if p.group == "" {
			p.group = dedupe.Key{Tenant: tenant, Operation: o.Operation, ID: o.Key}.Hash()
		}
		p.entry.MessageDeduplicationId = &o.ID
	}
	if p.group != "" {
		p.entry.MessageGroupId = &p.group
	}
}

// isGroup reports whether s is a valid MessageGroupId.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/APIReference/API_SendMessage.html
func isGroup(s string) bool {
	const longest = 128
	return s != "" && len(s) <= longest && !strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' })
}

// textOK reports whether SQS accepts a text as a body or as an attribute's value.
func textOK(s string) bool { return utf8.ValidString(s) && !strings.ContainsFunc(s, isForbidden) }

// isForbidden reports whether SQS refuses a character. It accepts only those of XML 1.0.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/APIReference/API_SendMessage.html (MessageBody)
func isForbidden(r rune) bool {
	return r < ' ' && r != '\t' && r != '\n' && r != '\r' || r == '\ufffe' || r == '\uffff'
}
