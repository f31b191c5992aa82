package doctor

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/consumer/canary"
	"github.com/claimonce/claimonce/internal/broker/canarymsg"
	"github.com/claimonce/claimonce/queue"
)

// A canary is a test message that shows whether anything between producer and worker drops or changes attributes, such
// as the idempotency key. A worker recognizes it and writes what it received to the store, which the doctor polls.

// runCanary sends one message for each operation over the real path, because each route reads its own attributes.
// It reports which attributes reached a worker, and which operations it serves. No handler runs.
func (c *checker) runCanary(ctx context.Context) error {
	var checks []*canary.Check
	for _, operation := range c.Worker.Operations {
		check, err := c.sendCanary(ctx, operation)
		if err != nil {
			return err
		}
		checks = append(checks, check)
	}
	waiting, cancel := context.WithTimeout(ctx, c.CanaryTimeout)
	defer cancel()
	results, errs := make([]canary.Result, len(checks)), make([]error, len(checks))
	var all sync.WaitGroup
	for i, check := range checks { // One after the other, a lost canary would use up the time of the rest.
		all.Go(func() { results[i], errs[i] = check.Await(waiting, c.Store) })
	}
	all.Wait()
	for i, err := range errs {
		if err != nil {
			c.addErrorFindingIf(true, err.Error(), "")
			continue
		}
		result, _ := results[i].(canarymsg.ArrivalReport)
		c.reportCanaryResult(result)
		c.checkRoutes(result)
	}
	return nil
}

func (c *checker) sendCanary(ctx context.Context, operation string) (*canary.Check, error) {
	tenant := ""
	if c.TenantAttribute != "" {
		tenant = "canary-" + canarymsg.NewToken()
	}
	check, err := canary.New(operation, tenant)
	if err != nil {
		return nil, err
	}
	if c.Worker.Queue == "" {
		err = c.sendCanaryToTopic(ctx, check)
	} else {
		err = c.sendCanaryToQueue(ctx, check)
	}
	if err != nil {
		return nil, fmt.Errorf("the canary cannot be sent: %w", err)
	}
	return check, nil
}

func (c *checker) reportCanaryResult(a canarymsg.ArrivalReport) {
	of := ""
	if len(c.Worker.Operations) > 1 {
		of = fmt.Sprintf("%q: ", a.Operation)
	}
	lost := c.reportLostCanaryAttributes(a)
	c.addErrorFindingIf(lost, a.String(), "let every bridge, topic and gateway on the way pass the attributes on")
	c.addWarningFindingIf(a.OK(), of+"the canary's key, tenant and time arrived at a worker as they were sent", "")
	c.addWarningFindingIf(!lost && !a.OK(),
		of+"the canary arrived at a worker, with every attribute that the worker reads", "")
}

// reportLostCanaryAttributes reports whether an attribute was lost or changed. It accepts that a worker ignores an
// attribute, for example for a key in the body, unless a flag has named it.
func (c *checker) reportLostCanaryAttributes(a canarymsg.ArrivalReport) bool {
	bad := func(v canarymsg.FieldCheck, named bool) bool {
		return v.State == canarymsg.Missing || v.State == canarymsg.Changed || v.State == canarymsg.Ignored && named
	}
	return bad(a.Key, c.KeyAttribute != "") || bad(a.Tenant, c.TenantAttribute != "") ||
		bad(a.CreatedAt, c.CreatedAtAttribute != queue.DefaultCreatedAtAttribute) || bad(a.Type, false)
}

// canaryAttributes gives the check's attributes the names that the flags ask for.
func (c *checker) canaryAttributes(check *canary.Check) []queue.Attribute {
	names := map[string]string{
		queue.DefaultKeyAttribute: c.KeyAttribute, queue.DefaultTenantAttribute: c.TenantAttribute,
		queue.DefaultCreatedAtAttribute: c.CreatedAtAttribute,
	}
	all := check.Attributes()
	for i, a := range all {
		all[i].Name = cmp.Or(names[a.Name], a.Name)
	}
	return all
}

func (c *checker) sendCanaryToQueue(ctx context.Context, check *canary.Check) error {
	url, err := c.Worker.QueueURL(ctx, cmp.Or(c.CanaryDestination, c.Worker.Queue))
	if err != nil {
		return err
	}
	in := &awssqs.SendMessageInput{
		QueueUrl: &url, MessageBody: aws.String(string(check.Body())),
		MessageAttributes: map[string]types.MessageAttributeValue{},
	}
	for _, at := range c.canaryAttributes(check) {
		in.MessageAttributes[at.Name] = types.MessageAttributeValue{
			DataType: aws.String("String"), StringValue: aws.String(string(at.Value)),
		}
	}
	if strings.HasSuffix(url, ".fifo") {
		id := string(check.Attributes()[0].Value)
		in.MessageGroupId = &id
		in.MessageDeduplicationId = &id
	}
	_, err = c.Worker.SQS.SendMessage(ctx, in)
	return err
}

func (c *checker) sendCanaryToTopic(ctx context.Context, check *canary.Check) error {
	client, err := c.Worker.Kafka.NewClient()
	if err != nil {
		return err
	}
	defer client.Close()
	r := &kgo.Record{Topic: cmp.Or(c.CanaryDestination, c.Worker.Kafka.Topics[0]), Value: check.Body()}
	for _, at := range c.canaryAttributes(check) {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: at.Name, Value: at.Value})
	}
	const timeout = 20 * time.Second
	sending, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return client.ProduceSync(sending, r).FirstErr()
}
