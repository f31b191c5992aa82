package main

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"time"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/dedupe"
)

// settings are a queue's attributes.
type settings map[string]string

func (s settings) number(name types.QueueAttributeName) int {
	n, _ := strconv.Atoi(s[string(name)]) // A missing attribute is no finding.
	return n
}

func (s settings) time(name types.QueueAttributeName) time.Duration {
	return time.Duration(s.number(name)) * time.Second
}

func settingsOf(ctx context.Context, client *awssqs.Client, url string) (settings, error) {
	out, err := client.GetQueueAttributes(ctx, &awssqs.GetQueueAttributesInput{
		QueueUrl: &url, AttributeNames: []types.QueueAttributeName{types.QueueAttributeNameAll},
	})
	if err != nil {
		return nil, err
	}
	return out.Attributes, nil
}

// queues compares the queue, its dead-letter queue and the worker. It skips what the worker's own check finds.
func (c *checkup) queues(ctx context.Context, client *awssqs.Client, url string, home *sqs.Source) error {
	queue, err := settingsOf(ctx, client, url)
	if err != nil {
		c.wrong(true, queueError(client, c.broker.queue, err).Error(), "")
		return ctx.Err()
	}
	c.queue(queue)
	c.saw("the queue " + c.broker.queue)
	deadURL, err := home.DeadLetterURL(ctx)
	if err != nil {
		return ctx.Err() // the worker's own check says it
	}
	c.messages(ctx, client, url, deadURL)
	c.wrong(deadURL == "", "the queue has no dead-letter queue: "+
		"what can never run stays, is received again and again, "+
		"and is lost when it expires", "give it a redrive policy")
	if deadURL == "" {
		return nil
	}
	dead, err := settingsOf(ctx, client, deadURL)
	if err != nil { // The worker's own check reports all but a missing permission.
		c.denied(err, false, "the dead-letter queue", "its settings were not looked at")
		return ctx.Err()
	}
	c.deadLetters(queue, dead)
	c.saw("its dead letters")
	return nil
}

// inFlight: https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/quotas-queues.html
const inFlight = 120_000

func (c *checkup) queue(q settings) {
	attempts := c.ledger.AttemptBound
	if attempts == 0 {
		attempts = dedupe.DefaultAttemptBound
	}
	var policy struct {
		Max json.Number `json:"maxReceiveCount"`
	}
	// The worker's own check reports an unreadable policy.
	_ = json.Unmarshal([]byte(q[string(types.QueueAttributeNameRedrivePolicy)]), &policy)
	most, _ := strconv.Atoi(policy.Max.String())
	enough := min(max(100, attempts+50), 1000) // waits are receives too, and SQS counts no further
	fix := fmt.Sprintf("set maxReceiveCount to %d", enough)
	switch {
	case most > 0 && most <= attempts:
		c.wrong(true, fmt.Sprintf("the queue moves a message away after %d receives, "+
			"but an operation has %d attempts: it ends among the dead letters without a reason", most, attempts), fix)
	case most > 0 && most < enough:
		c.note(true, fmt.Sprintf("the queue moves a message away after %d receives, "+
			"and each wait for a busy or undecided operation is one", most), fix)
	}
	kept := q.time(types.QueueAttributeNameMessageRetentionPeriod)
	c.wrong(kept > 0 && kept < 24*time.Hour,
		fmt.Sprintf("the queue keeps messages for %v only: an outage of a night loses them", kept),
		"set MessageRetentionPeriod to 4 days or more")
	lease := c.ledger.Lease
	if lease == 0 {
		lease = time.Minute
	}
	hidden := q.time(types.QueueAttributeNameVisibilityTimeout)
	c.note(hidden > 5*lease, fmt.Sprintf("the queue hides a message for %v, much longer than the lease of %v: "+
		"when a worker dies its work stands still for that long", hidden, lease),
		"set VisibilityTimeout to the lease: the worker renews both while it runs")
	c.note(hidden > 0 && hidden < 10*time.Second,
		fmt.Sprintf("the queue hides a message for %v only: "+
			"the worker renews that all the time, and a short pause of it makes duplicates", hidden),
		"set VisibilityTimeout to 30 s or more")
	c.wrong(q[string(types.QueueAttributeNameContentBasedDeduplication)] == "true",
		"the FIFO queue deduplicates by content: "+
			"of two operations with equal bodies within five minutes the second vanishes, whatever its key",
		"switch ContentBasedDeduplication off and send the operation's key as MessageDeduplicationId")
	busy := q.number(types.QueueAttributeNameApproximateNumberOfMessagesNotVisible)
	c.wrong(busy > inFlight*8/10,
		fmt.Sprintf("%d messages are in flight, and SQS gives out none beyond %d", busy, inFlight),
		"look for consumers that hold messages for long")
}

func (c *checkup) deadLetters(queue, dead settings) {
	size := queue.number(types.QueueAttributeNameMaximumMessageSize)
	room := dead.number(types.QueueAttributeNameMaximumMessageSize)
	c.wrong(room > 0 && room < size,
		fmt.Sprintf("the dead-letter queue takes %d bytes, the queue %d: a large message has no place there",
			room, size),
		"raise the dead-letter queue's MaximumMessageSize to 1 MiB")
	const reason = 8 << 10
	fix := "raise the dead-letter queue's MaximumMessageSize to 1 MiB"
	if size+reason > 1<<20 {
		fix = fmt.Sprintf("set the queue's MaximumMessageSize to %d", room-reason)
	}
	c.note(size > 0 && room >= size && room < size+reason,
		"the largest messages leave no room for a dead letter's reason: "+
			"they become stubs, which cannot be redriven", fix)
	kept := queue.time(types.QueueAttributeNameMessageRetentionPeriod)
	deadKept := dead.time(types.QueueAttributeNameMessageRetentionPeriod)
	c.wrong(deadKept > 0 && deadKept <= kept,
		fmt.Sprintf("the dead-letter queue keeps messages for %v, the queue for %v: "+
			"what SQS moves there counts from its first sending, and may vanish at once", deadKept, kept),
		"set the dead-letter queue's MessageRetentionPeriod to 14 days")
	c.wrong(dead[string(types.QueueAttributeNameRedrivePolicy)] != "",
		"the dead-letter queue has a redrive policy of its own: whoever looks at dead letters moves them away",
		"remove its RedrivePolicy")
	n := dead.number(types.QueueAttributeNameApproximateNumberOfMessages)
	c.note(n > 0, fmt.Sprintf("there are about %d dead letters", n), "what would come of each: "+
		quoted([]string{"claimonce", "redrive", "--operation", c.rules.scope.operation, "--queue", c.broker.queue}))
}
