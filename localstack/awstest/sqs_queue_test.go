package awstest_test

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
)

func (h *harness) create(name string, attributes ...string) error {
	_, err := h.sqs.CreateQueue(h.Context(), &sqs.CreateQueueInput{QueueName: &name, Attributes: pairs(attributes...)})
	return err
}

func TestCreateQueue(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	q := h.queue("q", "VisibilityTimeout", "7")
	if want := "http://aws.invalid/000000000000/q"; q != want {
		t.Errorf("got URL %s, want %s", q, want)
	}
	for _, again := range []string{
		h.queue("q"), h.queue("q", "VisibilityTimeout", "7"), h.queue("q", "DelaySeconds", "0"),
	} {
		if again != q {
			t.Errorf("created again: got URL %s, want %s", again, q)
		}
	}
	wantErrType[*types.QueueNameExists](t, h.create("q", "VisibilityTimeout", "8"))
	if got := h.attributes(q, "VisibilityTimeout")["VisibilityTimeout"]; got != "7" {
		t.Errorf("a rejected create changed the visibility timeout to %s", got)
	}
	for _, name := range []string{"a b", "a.b", "a/b", "é", strings.Repeat("a", 81), "a.fifo"} {
		wantErrCode(t, h.create(name), "InvalidParameterValue", "1 to 80")
	}
	h.queue(strings.Repeat("a", 80))
	wantErrType[*types.InvalidAttributeName](t, h.create("x", "Nope", "1"))
}

func TestNumericQueueAttributesAreRangeChecked(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	q := h.queue("q")
	for name, bounds := range map[string][2]string{
		"VisibilityTimeout": {"-1", "43201"}, "DelaySeconds": {"-1", "901"}, "MaximumMessageSize": {"1023", "1048577"},
		"MessageRetentionPeriod": {"59", "1209601"}, "ReceiveMessageWaitTimeSeconds": {"-1", "21"},
	} {
		before := h.attributes(q)[name]
		for _, v := range append(bounds[:], "", "ten", "1.5") {
			wantErrType[*types.InvalidAttributeValue](t, h.setAttributes(q, name, v))
			wantErrType[*types.InvalidAttributeValue](t, h.create("x", name, v))
		}
		if got := h.attributes(q)[name]; got != before {
			t.Errorf("rejected values changed %s from %s to %s", name, before, got)
		}
	}
	_, err := h.sqs.GetQueueUrl(t.Context(), &sqs.GetQueueUrlInput{QueueName: aws.String("x")})
	wantErrType[*types.QueueDoesNotExist](t, err) // The rejected calls did not create the queue.
}

func TestSetQueueAttributesIsAllOrNothing(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	q := h.queue("q")
	wantErrType[*types.InvalidAttributeName](t, h.setAttributes(q, "DelaySeconds", "5", "Nope", "1"))
	if got := h.attributes(q, "DelaySeconds"); !maps.Equal(got, pairs("DelaySeconds", "0")) {
		t.Errorf("got %v, want only DelaySeconds, with its original value", got)
	}
}

func TestPurgeQueue(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	q := h.queue("q")
	h.send(q, "in flight")
	m := h.one(q)
	h.send(q, "visible")
	h.send(q, "delayed", delayed(5))
	_, err := h.sqs.PurgeQueue(t.Context(), &sqs.PurgeQueueInput{QueueUrl: &q})
	h.must(err)
	h.wantCounts(q, "0/0/0")
	h.must(h.delete(q, m.ReceiptHandle))
	h.send(q, "after")
	h.wantBodies(h.receive(q), "after")
}

func TestListQueues(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	for _, name := range []string{"b2", "a1", "b1", "b3", "c1"} {
		h.queue(name)
	}
	list := func(in *sqs.ListQueuesInput) (string, *string) {
		out, err := h.sqs.ListQueues(t.Context(), in)
		h.must(err)
		var names []string
		for _, url := range out.QueueUrls {
			names = append(names, queueName(url))
		}
		return strings.Join(names, " "), out.NextToken
	}
	if got, next := list(&sqs.ListQueuesInput{}); got != "a1 b1 b2 b3 c1" || next != nil {
		t.Errorf("got %s, next %v", got, next)
	}
	var pages []string
	in := &sqs.ListQueuesInput{QueueNamePrefix: aws.String("b"), MaxResults: aws.Int32(2)}
	for {
		got, next := list(in)
		pages = append(pages, got)
		if next == nil {
			break
		}
		in.NextToken = next
	}
	if !slices.Equal(pages, []string{"b1 b2", "b3"}) {
		t.Errorf("got pages %q, want b1 b2 and b3", pages)
	}
	_, err := h.sqs.ListQueues(t.Context(), &sqs.ListQueuesInput{MaxResults: aws.Int32(1001)})
	wantErrCode(t, err, "InvalidParameterValue", "MaxResults")
}
