package main

import (
	"bytes"
	"context"
	"errors"
	"io"
	"maps"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/aws/smithy-go"
)

// fakeSQS stores queue attributes by queue name. If untyped is set, it reports a missing queue with the legacy
// protocol's error code rather than a typed error.
type fakeSQS struct {
	queues  map[string]map[string]string
	created []string
	untyped bool
	raced   bool
}

func (f *fakeSQS) GetQueueUrl(
	_ context.Context, in *sqs.GetQueueUrlInput, _ ...func(*sqs.Options),
) (*sqs.GetQueueUrlOutput, error) {
	if _, ok := f.queues[*in.QueueName]; ok {
		url := "http://sqs.test/" + *in.QueueName
		return &sqs.GetQueueUrlOutput{QueueUrl: &url}, nil
	}
	if f.untyped {
		return nil, &smithy.GenericAPIError{Code: "AWS.SimpleQueueService.NonExistentQueue"}
	}
	return nil, &types.QueueDoesNotExist{}
}

func (f *fakeSQS) CreateQueue(
	_ context.Context, in *sqs.CreateQueueInput, _ ...func(*sqs.Options),
) (*sqs.CreateQueueOutput, error) {
	attributes := maps.Clone(in.Attributes)
	attributes["QueueArn"] = "arn:aws:sqs:us-east-1:000000000000:" + *in.QueueName
	f.queues[*in.QueueName] = attributes
	if f.raced {
		return nil, &types.QueueNameExists{}
	}
	f.created = append(f.created, *in.QueueName)
	url := "http://sqs.test/" + *in.QueueName
	return &sqs.CreateQueueOutput{QueueUrl: &url}, nil
}

func (f *fakeSQS) GetQueueAttributes(
	_ context.Context, in *sqs.GetQueueAttributesInput, _ ...func(*sqs.Options),
) (*sqs.GetQueueAttributesOutput, error) {
	return &sqs.GetQueueAttributesOutput{
		Attributes: f.queues[strings.TrimPrefix(*in.QueueUrl, "http://sqs.test/")],
	}, nil
}

func (f *fakeSQS) SetQueueAttributes(
	_ context.Context, in *sqs.SetQueueAttributesInput, _ ...func(*sqs.Options),
) (*sqs.SetQueueAttributesOutput, error) {
	maps.Copy(f.queues[strings.TrimPrefix(*in.QueueUrl, "http://sqs.test/")], in.Attributes)
	return &sqs.SetQueueAttributesOutput{}, nil
}

func mustEnsureQueues(t *testing.T, api sqsAPI, args ...string) resourceReport {
	t.Helper()
	o, err := parseFlags(args, io.Discard)
	if err != nil {
		t.Fatalf("parse(%q): %v", args, err)
	}
	var report resourceReport
	if _, err := ensureQueues(t.Context(), api, o, &report); err != nil {
		t.Fatalf("ensureQueues(%q): %v", args, err)
	}
	return report
}

func TestQueuesAreCreatedOnce(t *testing.T) {
	t.Parallel()
	for name, api := range map[string]*fakeSQS{
		"typed error":          {queues: map[string]map[string]string{}},
		"untyped error":        {queues: map[string]map[string]string{}, untyped: true},
		"created concurrently": {queues: map[string]map[string]string{}, raced: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for range 2 {
				report := mustEnsureQueues(t, api, "-queue", "pay")
				if err := report.err(); err != nil {
					t.Errorf("a newly created queue has unexpected settings: %v", err)
				}
			}
			if want := 2; !api.raced && len(api.created) != want {
				t.Errorf("created %q over two runs, want %d queues", api.created, want)
			}
			policy := api.queues["pay"]["RedrivePolicy"]
			want := `{"deadLetterTargetArn":"arn:aws:sqs:us-east-1:000000000000:pay-dlq","maxReceiveCount":100}`
			if policy != want {
				t.Errorf("got RedrivePolicy %s, want %s", policy, want)
			}
		})
	}
}

func TestDeadLetterQueueAcceptsOnlyItsOwnQueue(t *testing.T) {
	t.Parallel()
	api := &fakeSQS{queues: map[string]map[string]string{}}
	mustEnsureQueues(t, api, "-queue", "pay")
	other := mustEnsureQueues(t, api, "-queue", "scratch", "-dlq", "pay-dlq")
	want := `{"redrivePermission":"byQueue","sourceQueueArns":["arn:aws:sqs:us-east-1:000000000000:pay"]}`
	if got := api.queues["pay-dlq"]["RedriveAllowPolicy"]; got != want {
		t.Errorf("got RedriveAllowPolicy %q, want %s", got, want)
	}
	if err := other.err(); err == nil || !strings.Contains(err.Error(), "pay-dlq: RedriveAllowPolicy is") {
		t.Errorf("got error %v for another queue, want it to name the policy", err)
	}
}

func TestFIFOQueueHasFIFODeadLetterQueue(t *testing.T) {
	t.Parallel()
	api := &fakeSQS{queues: map[string]map[string]string{}}
	mustEnsureQueues(t, api, "-queue", "pay.fifo")
	for _, name := range []string{"pay.fifo", "pay-dlq.fifo"} {
		if got := api.queues[name]["FifoQueue"]; got != "true" {
			t.Errorf("FifoQueue of %s: got %q, want \"true\"", name, got)
		}
	}
}

func TestQueueMismatchesAreReportedButNotChanged(t *testing.T) {
	t.Parallel()
	theirs := map[string]string{
		"QueueArn":                      "arn:aws:sqs:us-east-1:000000000000:pay",
		"MessageRetentionPeriod":        "345600",
		"ReceiveMessageWaitTimeSeconds": "0",
		"VisibilityTimeout":             "30",
		"RedrivePolicy": `{"deadLetterTargetArn":"arn:aws:sqs:us-east-1:000000000000:other",` +
			`"maxReceiveCount":"3"}`,
	}
	api := &fakeSQS{queues: map[string]map[string]string{"pay": maps.Clone(theirs)}}
	report := mustEnsureQueues(t, api, "-queue", "pay")
	err := report.err()
	if err == nil {
		t.Fatal("got no error for a queue that differs in five settings")
	}
	for _, want := range []string{
		"queue pay: ReceiveMessageWaitTimeSeconds is 0, wanted 20",
		"queue pay: MaximumMessageSize is not set, wanted 1040384",
		"queue pay: VisibilityTimeout is 30, wanted 60",
		"queue pay: deadLetterTargetArn is arn:aws:sqs:us-east-1:000000000000:other, " +
			"wanted arn:aws:sqs:us-east-1:000000000000:pay-dlq",
		"queue pay: maxReceiveCount is 3, wanted 100",
	} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("error does not contain %q:\n%v", want, err)
		}
	}
	if strings.Contains(err.Error(), "MessageRetentionPeriod") {
		t.Errorf("the error mentions a setting that is already correct:\n%v", err)
	}
	if !maps.Equal(api.queues["pay"], theirs) {
		t.Errorf("the existing queue was changed: got %v, want %v", api.queues["pay"], theirs)
	}
	var out bytes.Buffer
	report.print(&out)
	if want := "queue pay: exists with different settings, " +
		"http://sqs.test/pay\n"; !strings.HasSuffix(out.String(), want) {
		t.Errorf("got output %q, want it to end in %q", out.String(), want)
	}
}

func TestMaxReceiveCountMatchesAsStringOrNumber(t *testing.T) {
	t.Parallel()
	got := diffRedrivePolicy(`{"deadLetterTargetArn":"a","maxReceiveCount":100}`,
		`{"maxReceiveCount":"100","deadLetterTargetArn":"a"}`)
	if len(got) > 0 {
		t.Errorf("got differences %q, want none", got)
	}
}

func TestQueueIsNotCreatedWhenLookupFails(t *testing.T) {
	t.Parallel()
	cause := errors.New("throttled")
	var report resourceReport
	o, err := parseFlags(nil, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	_, err = ensureQueues(t.Context(), failingSQS{cause}, o, &report)
	if !errors.Is(err, cause) {
		t.Errorf("got error %v, want it to wrap %v", err, cause)
	}
}

// failingSQS is an SQS client that returns err from GetQueueUrl and panics on any other call.
type failingSQS struct{ err error }

func (f failingSQS) GetQueueUrl(
	context.Context, *sqs.GetQueueUrlInput, ...func(*sqs.Options),
) (*sqs.GetQueueUrlOutput, error) {
	return nil, f.err
}

func (failingSQS) CreateQueue(
	context.Context, *sqs.CreateQueueInput, ...func(*sqs.Options),
) (*sqs.CreateQueueOutput, error) {
	panic("created a queue without knowing whether it already exists")
}

func (failingSQS) GetQueueAttributes(
	context.Context, *sqs.GetQueueAttributesInput, ...func(*sqs.Options),
) (*sqs.GetQueueAttributesOutput, error) {
	panic("read attributes of a queue that was not found")
}

func (failingSQS) SetQueueAttributes(
	context.Context, *sqs.SetQueueAttributesInput, ...func(*sqs.Options),
) (*sqs.SetQueueAttributesOutput, error) {
	panic("changed a queue that was not found")
}
