package sqsconfig

import (
	"context"
	"strconv"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
)

// QueueAttributes maps the names of a queue's attributes to their values.
type QueueAttributes map[string]string

// GetAttributes reads all attributes with one call.
func GetAttributes(ctx context.Context, client *sqs.Client, url string) (QueueAttributes, error) {
	out, err := client.GetQueueAttributes(ctx, &sqs.GetQueueAttributesInput{
		QueueUrl: &url, AttributeNames: []types.QueueAttributeName{types.QueueAttributeNameAll},
	})
	if err != nil {
		return nil, err
	}
	return out.Attributes, nil
}

// Int returns a numeric attribute, or 0 if it is missing.
func (a QueueAttributes) Int(name types.QueueAttributeName) int {
	n, _ := strconv.Atoi(a[string(name)])
	return n
}

// Duration returns the value of an attribute that is measured in seconds, or 0 if it is missing.
func (a QueueAttributes) Duration(name types.QueueAttributeName) time.Duration {
	return time.Duration(a.Int(name)) * time.Second
}
