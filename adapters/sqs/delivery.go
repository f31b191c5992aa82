package sqs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/queue"
)

// A delivery is one receipt of a message. It is the Receipt of a [queue.Message].
//
// Invariants:
//   - The state only moves forward, in the order of its constants.
//   - At most one change of its visibility is under way, and none starts once the state has left stateHeld.
//   - The fields above visibilityLock don't change after the message is handed out.
type delivery struct {
	source             *Source
	message            *queue.Message
	handle             string
	receivedAt         time.Time                  // start of the poll; the twelve-hour limit starts no earlier
	body               string                     // as received, because a handler may change the message
	original           parsedDeadLetterAttributes // from before any dead-lettering
	originalErr        error                      // why original could not be read
	sentAt             time.Time                  // when first sent; zero if unknown
	onlyQueueTimestamp bool                       // the only timestamp is the queue's
	systemAttributes   map[string]string
	attributes         map[string]types.MessageAttributeValue // as received

	// visibilityLock serializes visibility changes.
	// Without it, a canceled extension could arrive after the nack and hide the message again.
	visibilityLock chan struct{}

	mu           sync.Mutex
	state        deliveryStage
	hiddenUntil  time.Time // hidden at least until then
	maxVisibleAt time.Time // visible from then at the latest, even if every failed extension took effect
	warned       bool      // the twelve-hour warning was logged
}

// deliveryStage says how far a delivery has come. A later constant overrides an earlier one.
type deliveryStage int

const (
	stateHeld deliveryStage = iota // held by this source
	stateLost                      // SQS has rejected the handle
	stateNacked
	stateDeleted
)

// errIfEnded returns an error if the delivery has ended.
func (s deliveryStage) errIfEnded() error {
	switch s {
	case stateHeld:
		return nil
	case stateLost:
		return errHandleRejected
	case stateNacked, stateDeleted:
	}
	return errAlreadySettled
}

func (s *Source) newDelivery(m *types.Message, asked, hidden time.Time) *delivery {
	d := &delivery{
		source: s, handle: aws.ToString(m.ReceiptHandle), receivedAt: asked,
		body: aws.ToString(m.Body), systemAttributes: m.Attributes,
		visibilityLock: make(chan struct{}, 1), hiddenUntil: hidden, maxVisibleAt: hidden,
		attributes: m.MessageAttributes,
	}
	d.original, d.originalErr = parseOriginalAttributes(m.MessageAttributes)
	return d
}

// lockVisibility waits until no other change of visibility is under way. It fails if the delivery is no longer ours.
func (d *delivery) lockVisibility(ctx context.Context) error {
	select {
	case d.visibilityLock <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if err := d.currentState().errIfEnded(); err != nil {
		<-d.visibilityLock
		return err
	}
	return nil
}

func (d *delivery) unlockVisibility(s deliveryStage) {
	d.advanceState(s)
	<-d.visibilityLock
}

func (d *delivery) currentState() deliveryStage {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.state
}

// advanceState changes the state, unless the delivery is further already.
func (d *delivery) advanceState(s deliveryStage) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.state = max(d.state, s)
}

// recordExtension notes an extension until t. An extension that SQS has not confirmed may have taken effect too.
func (d *delivery) recordExtension(t time.Time, confirmed bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if confirmed {
		d.hiddenUntil = t
	}
	if confirmed || t.After(d.maxVisibleAt) {
		d.maxVisibleAt = t
	}
}

// hasVisibilityExpired reports whether the visibility timeout has certainly ended.
// The visibility must not be changed then:
// a standard queue obeys an old receipt handle, even while another worker has the message.
func (d *delivery) hasVisibilityExpired() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return !d.maxVisibleAt.After(time.Now())
}

func (d *delivery) isHidden(now time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.hiddenUntil.After(now)
}

// stateAfterNack returns a delivery's state after a nack that returned err.
func stateAfterNack(err error) deliveryStage {
	switch {
	case err == nil:
		return stateNacked
	case isHandleRejected(err):
		return stateLost
	}
	return stateHeld
}

func (s *Source) deliveryOf(what string, m *queue.Message) (*delivery, error) {
	d, ok := m.Receipt.(*delivery)
	if !ok || d.source != s {
		return nil, fmt.Errorf("sqs: %s %s: %w", what, queueNameOf(s.url), errNoReceipt)
	}
	return d, nil
}

// trackDeliveriesLocked tracks new deliveries.
// It forgets abandoned ones whose visibility has ended, which nobody will settle.
func (s *Source) trackDeliveriesLocked(ds []*delivery) {
	now := time.Now()
	s.held = slices.DeleteFunc(s.held, func(d *delivery) bool { return !d.isHidden(now) })
	s.held = append(s.held, ds...)
}

func (s *Source) untrackDelivery(ds ...*delivery) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.held = slices.DeleteFunc(s.held, func(d *delivery) bool { return slices.Contains(ds, d) })
}

func (s *Source) untrackAllDeliveries() []*delivery {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.trackDeliveriesLocked(nil)
	held := s.held
	s.held = nil
	return held
}

// toQueueMessage converts a message for the consumer. It sorts the attributes by name, because SQS sends them as a map.
func toQueueMessage(m *types.Message, d *delivery) *queue.Message {
	v := &queue.Message{ID: aws.ToString(m.MessageId), Body: []byte(aws.ToString(m.Body)), Receipt: d}
	for name, a := range m.MessageAttributes {
		v.Attributes = append(v.Attributes, toQueueAttribute(name, a))
	}
	// SQS allows only ten attributes, so a dead letter may carry one of the producer's packed inside ours. Restore it.
	if _, beside := m.MessageAttributes[d.original.packedName]; d.original.packedName != "" && !beside {
		v.Attributes = append(v.Attributes,
			toQueueAttribute(d.original.packedName, d.original.values[d.original.packedName]))
	}
	slices.SortFunc(v.Attributes, func(a, b queue.Attribute) int { return strings.Compare(a.Name, b.Name) })
	sent := m.Attributes[string(types.MessageSystemAttributeNameSentTimestamp)]
	if ms, err := strconv.ParseInt(sent, 10, 64); err == nil {
		v.SentAt = time.UnixMilli(ms).UTC()
		v.EnqueuedAt = v.SentAt
		v.Retention = d.source.cachedRetention()
	}
	v.ReceiveCount, _ = strconv.Atoi(m.Attributes[string(types.MessageSystemAttributeNameApproximateReceiveCount)])
	// Find the earliest time at which the message can have been sent, because the store may have forgotten the key of
	// an old one. SQS's own timestamp starts anew when we dead-letter a message, or when SQS moves it to a FIFO
	// dead-letter queue.
	arrived := v.SentAt
	// An envelope may hold an earlier time.
	d.source.cfg.Envelope.unwrap(v, d.body, *d.source.keyAttributes.Load())
	if d.originalErr != nil {
		v.DecodeErr = fmt.Errorf("sqs: it was a dead letter: %w", d.originalErr)
	}
	backdateSentAt(v, d.original.SentAt, "when the message was first sent, before it became a dead letter")
	d.onlyQueueTimestamp = d.original.SentAt.IsZero() && !arrived.IsZero() && v.SentAt.Equal(arrived)
	if d.onlyQueueTimestamp {
		backdateSentAt(v, arrived.Add(-d.source.cfg.SourceQueueRetention),
			"when SQS got the message, less the source's SourceQueueRetention")
	}
	if !d.WasMovedBySQS() {
		v.DeadLetterReason = d.original.Reason
	}
	v.Identity = d.original.Identity // a dead letter's operation, tenant and key
	d.sentAt = v.SentAt
	d.message = v
	return v
}

// WasMovedBySQS tells the operator's tools that no worker wrote this dead letter. It may have a reason all the same,
// from an earlier dead-lettering, because AWS's own redrive keeps all attributes.
func (d *delivery) WasMovedBySQS() bool {
	movedFrom := d.systemAttributes[string(types.MessageSystemAttributeNameDeadLetterQueueSourceArn)]
	return movedFrom != "" || d.original.Reason == ""
}

func toQueueAttribute(name string, v types.MessageAttributeValue) queue.Attribute {
	if isBinaryDataType(aws.ToString(v.DataType)) {
		// Clone the value, so that a handler cannot change the dead letter.
		return queue.Attribute{Name: name, Value: slices.Clone(v.BinaryValue), Binary: true}
	}
	return queue.Attribute{Name: name, Value: []byte(aws.ToString(v.StringValue))}
}

// isBinaryDataType allows for custom type labels, as in Binary.png.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/sqs-message-metadata.html
func isBinaryDataType(dataType string) bool {
	return dataType == "Binary" || strings.HasPrefix(dataType, "Binary.")
}

const (
	// maxAdoptedAge is how long ago an adopted message may have been received. A batching window takes up to 5 min.
	maxAdoptedAge = 15 * time.Minute
	// maxConcurrentExtends bounds the connections for a large batch. A Lambda function may have 1,024 open files.
	maxConcurrentExtends = 50 * maxBatchEntries
)

// Adopt takes over messages that your own code has received from the source's queue, with all their attributes. Pass
// the result to Consumer.HandleBatch. On Lambda, package onlambda does both for you.
//
// Adopt renews the visibility timeout of each message that is not fresh. It fails if queueARN names another queue, or
// if the source has no client. [Source.Close] does not requeue adopted messages.
func (s *Source) Adopt(ctx context.Context, queueARN string, received []types.Message) ([]*queue.Message, error) {
	if err := s.checkARNMatchesURL(queueARN); err != nil {
		return nil, err
	}
	if err := s.connectOnce.EnsureConnected(ctx); err != nil {
		return nil, err
	}
	f, _ := s.cachedSettings(ctx) // The consumer's check reports the error, and nacks the messages.
	// f.visibility is the queue's timeout, which the poller is assumed to use, or 0 if unknown. visibility is the one
	// that the worker counts on, which Config.VisibilityTimeout may override.
	now, visibility := time.Now(), s.cachedVisibility()
	var msgs, stale []*queue.Message
	for i := range received {
		m := &received[i]
		d := s.newDelivery(m, now.Add(-maxAdoptedAge), firstReceiveTime(m).Add(f.visibility))
		// Nobody tells us when this receive was, or for how long it hid the message.
		d.maxVisibleAt = now.Add(maxVisibility)
		v := toQueueMessage(m, d)
		v.Group = fifoGroupOf(s.url, m)
		msgs = append(msgs, v)
		// The worker starts a handler only in the first nine tenths of the timeout, so that much must be left.
		// SQS tells only the time of the first receive. A redelivery therefore looks stale, and is renewed.
		if f.visibility > 0 && !d.isHidden(now.Add(visibility/10*9)) {
			stale = append(stale, v)
		}
	}
	s.extendLambdaMessages(ctx, stale)
	return msgs, nil
}

// extendLambdaMessages extends the visibility of msgs, and marks those whose handles SQS rejects as revoked. A standard
// queue may accept the handle of a message that somebody else has now. The claim on its idempotency key then prevents a
// second run, as it does after any other error.
func (s *Source) extendLambdaMessages(ctx context.Context, msgs []*queue.Message) {
	revoked := make(chan struct{})
	close(revoked)
	for part := range slices.Chunk(msgs, maxConcurrentExtends) {
		if ctx.Err() != nil {
			return
		}
		var all sync.WaitGroup
		for _, m := range part {
			all.Go(func() {
				if errors.Is(s.Extend(ctx, m), queue.ErrNotHeld) {
					m.Revoked = revoked
				}
			})
		}
		all.Wait()
	}
}

func firstReceiveTime(m *types.Message) time.Time {
	text := m.Attributes[string(types.MessageSystemAttributeNameApproximateFirstReceiveTimestamp)]
	ms, _ := strconv.ParseInt(text, 10, 64)
	return time.UnixMilli(ms)
}

// checkARNMatchesURL compares the source's URL with arn:aws:sqs:region:account:name.
// Of an emulator's URL, only the name counts.
func (s *Source) checkARNMatchesURL(arn string) error {
	same := strings.HasSuffix(arn, ":"+queueNameOf(s.url))
	if region := awsRegionOf(s.url); region != "" {
		account := queueNameOf(strings.TrimSuffix(s.url, "/"+queueNameOf(s.url)))
		same = strings.HasSuffix(arn, ":"+region+":"+account+":"+queueNameOf(s.url))
	}
	if same {
		return nil
	}
	return fmt.Errorf("sqs: %w: the messages come from %q, but the source is %q; "+
		"correct the queue's URL, or give each queue its own function", queue.ErrMisconfigured, arn, s.url)
}
