package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/aws/smithy-go"

	"github.com/claimonce/claimonce/localstack/internal/queueattrs"
)

// sqsAPI is the subset of the SQS client that setup uses.
type sqsAPI interface {
	GetQueueUrl(context.Context, *sqs.GetQueueUrlInput, ...func(*sqs.Options)) (*sqs.GetQueueUrlOutput, error)
	CreateQueue(context.Context, *sqs.CreateQueueInput, ...func(*sqs.Options)) (*sqs.CreateQueueOutput, error)
	GetQueueAttributes(context.Context, *sqs.GetQueueAttributesInput,
		...func(*sqs.Options)) (*sqs.GetQueueAttributesOutput, error)
	SetQueueAttributes(context.Context, *sqs.SetQueueAttributesInput,
		...func(*sqs.Options)) (*sqs.SetQueueAttributesOutput, error)
}

// queueSpec holds the desired settings of a queue.
type queueSpec struct {
	role, name string
	attributes map[string]string
}

// existingQueue holds the address and the policies of an existing queue.
type existingQueue struct{ name, url, arn, policy, redriveAllowPolicy string }

// redrivePolicy is the RedrivePolicy attribute. SQS accepts the count as a number or a string and may return either
// form.
type redrivePolicy struct {
	Target string      `json:"deadLetterTargetArn"`
	Count  json.Number `json:"maxReceiveCount"`
}

// ensureQueues sets up the work queue and its dead-letter queue. The dead-letter queue comes first because the work
// queue's redrive policy needs its ARN.
func ensureQueues(ctx context.Context, api sqsAPI, o options, report *resourceReport) (existingQueue, error) {
	dead, err := ensureQueue(ctx, api, queueSpec{"dead-letter queue", o.dlq, queueattrs.DeadLetterAttributes()}, report)
	if err != nil {
		return existingQueue{}, err
	}
	attributes := queueattrs.WorkerQueueAttributes(dead.arn, o.maxReceives)
	work, err := ensureQueue(ctx, api, queueSpec{"queue", o.queue, attributes}, report)
	if err != nil {
		return existingQueue{}, err
	}
	return work, ensureRedriveAllowPolicy(ctx, api, dead, work, report)
}

// ensureRedriveAllowPolicy allows only the work queue to use the dead-letter queue. An existing RedriveAllowPolicy is
// checked but never replaced.
func ensureRedriveAllowPolicy(ctx context.Context, api sqsAPI, dead, work existingQueue, report *resourceReport) error {
	if dead.redriveAllowPolicy != "" {
		if !strings.Contains(dead.redriveAllowPolicy, strconv.Quote(work.arn)) {
			report.addDifferences("dead-letter queue "+dead.name,
				fmt.Sprintf("RedriveAllowPolicy is %s, wanted byQueue for %s", dead.redriveAllowPolicy, work.arn))
		}
		return nil
	}
	_, err := api.SetQueueAttributes(ctx, &sqs.SetQueueAttributesInput{
		QueueUrl: &dead.url, Attributes: queueattrs.RedriveAllowPolicy(work.arn),
	})
	if err != nil {
		return fmt.Errorf("dead-letter queue %s: setting its RedriveAllowPolicy: %w", dead.name, err)
	}
	return nil
}

// ensureQueue creates the queue if it is missing. Otherwise it reports any settings that differ from want.
func ensureQueue(ctx context.Context, api sqsAPI, want queueSpec, report *resourceReport) (existingQueue, error) {
	if strings.HasSuffix(want.name, fifoSuffix) {
		want.attributes["FifoQueue"] = "true"
	}
	url, created, err := getOrCreateQueue(ctx, api, want)
	if err != nil {
		return existingQueue{}, fmt.Errorf("%s %s: %w", want.role, want.name, err)
	}
	got, err := api.GetQueueAttributes(ctx, &sqs.GetQueueAttributesInput{
		QueueUrl:       &url,
		AttributeNames: []types.QueueAttributeName{types.QueueAttributeNameAll},
	})
	if err != nil {
		return existingQueue{}, fmt.Errorf("%s %s: reading its attributes: %w", want.role, want.name, err)
	}
	arn := got.Attributes["QueueArn"]
	if arn == "" {
		return existingQueue{}, fmt.Errorf("%s %s: the server returned no QueueArn for %s", want.role, want.name, url)
	}
	var differences []string
	if !created { // AWS may take a minute to show a new queue's attributes.
		differences = diffAttributes(want.attributes, got.Attributes)
	}
	report.addResource(want.role+" "+want.name, url, created, differences)
	return existingQueue{
		name: want.name, url: url, arn: arn,
		policy: got.Attributes["Policy"], redriveAllowPolicy: got.Attributes["RedriveAllowPolicy"],
	}, nil
}

// getOrCreateQueue looks up the queue before trying to create it, because if the queue exists with different
// attributes, CreateQueue fails without saying which ones differ.
func getOrCreateQueue(ctx context.Context, api sqsAPI, want queueSpec) (url string, created bool, err error) {
	url, err = queueURL(ctx, api, want.name)
	if err == nil || !isQueueNotFound(err) {
		return url, false, err
	}
	out, err := api.CreateQueue(ctx, &sqs.CreateQueueInput{QueueName: &want.name, Attributes: want.attributes})
	if err == nil {
		return aws.ToString(out.QueueUrl), true, nil
	}
	if _, raced := errors.AsType[*types.QueueNameExists](err); raced { // a concurrent run created the queue first
		url, err = queueURL(ctx, api, want.name)
		return url, false, err
	}
	return "", false, fmt.Errorf("creating the queue: %w", err)
}

func queueURL(ctx context.Context, api sqsAPI, name string) (string, error) {
	out, err := api.GetQueueUrl(ctx, &sqs.GetQueueUrlInput{QueueName: &name})
	if err != nil {
		return "", fmt.Errorf("looking up the queue: %w", err)
	}
	return aws.ToString(out.QueueUrl), nil
}

// isQueueNotFound reports whether err means that the queue does not exist. It checks the error code as well as the
// type, because some servers return only the code used by the older SQS protocol.
func isQueueNotFound(err error) bool {
	if _, ok := errors.AsType[*types.QueueDoesNotExist](err); ok {
		return true
	}
	apiErr, ok := errors.AsType[smithy.APIError](err)
	return ok && strings.HasSuffix(apiErr.ErrorCode(), "NonExistentQueue")
}

// diffAttributes describes each attribute in want that has a different value in got, sorted by name.
func diffAttributes(want, got map[string]string) []string {
	var differences []string
	for _, name := range slices.Sorted(maps.Keys(want)) {
		if name == string(types.QueueAttributeNameRedrivePolicy) {
			differences = append(differences, diffRedrivePolicy(want[name], got[name])...)
			continue
		}
		if got[name] != want[name] {
			differences = append(differences,
				fmt.Sprintf("%s is %s, wanted %s", name, displayValue(got[name]), want[name]))
		}
	}
	return differences
}

func diffRedrivePolicy(wantJSON, gotJSON string) []string {
	var want, got redrivePolicy
	if err := json.Unmarshal([]byte(wantJSON), &want); err != nil {
		return []string{"RedrivePolicy: " + err.Error()}
	}
	if gotJSON == "" {
		return []string{"RedrivePolicy is not set, wanted " + wantJSON}
	}
	if err := json.Unmarshal([]byte(gotJSON), &got); err != nil {
		return []string{fmt.Sprintf("RedrivePolicy %s cannot be read: %v", gotJSON, err)}
	}
	var differences []string
	if got.Target != want.Target {
		differences = append(differences,
			fmt.Sprintf("deadLetterTargetArn is %s, wanted %s", displayValue(got.Target), want.Target))
	}
	if got.Count != want.Count {
		differences = append(differences,
			fmt.Sprintf("maxReceiveCount is %s, wanted %s", displayValue(got.Count.String()), want.Count))
	}
	return differences
}

func displayValue(text string) string {
	return cmp.Or(text, "not set")
}
