package main

import (
	"context"
	"errors"
	"strconv"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
)

// maxMessageBytes is the maximum size of an SQS message.
const maxMessageBytes = 1 << 20

// checkMaxMessageSize verifies that the size limit for a message is exactly 1,048,576 bytes.
func checkMaxMessageSize(ctx context.Context, w *awsEnv) error {
	q, err := w.newQueue(ctx)
	if err != nil {
		return err
	}
	if _, err := q.send(ctx, strings.Repeat("x", maxMessageBytes)); errorCode(err) != "" {
		return factDisprovedf("a message of 1 MiB was rejected: %v", err)
	} else if err != nil {
		return err
	}
	_, err = q.send(ctx, strings.Repeat("x", maxMessageBytes+1))
	return wantErrorCode("a message one byte over 1 MiB", err, "InvalidParameterValue")
}

// checkAttributesCountTowardSize verifies that an attribute's name, type and value count toward the message size.
func checkAttributesCountTowardSize(ctx context.Context, w *awsEnv) error {
	q, err := w.newQueue(ctx, "MaximumMessageSize", "1024")
	if err != nil {
		return err
	}
	extra := withAttributes(map[string]types.MessageAttributeValue{"name": stringMessageAttribute("value")})
	const takes = len("name") + len("String") + len("value")
	if _, err := q.send(ctx, strings.Repeat("x", 1024-takes), extra); errorCode(err) != "" {
		return factDisprovedf("a message exactly at the size limit, including its attribute, was rejected: %v", err)
	} else if err != nil {
		return err
	}
	_, err = q.send(ctx, strings.Repeat("x", 1024-takes+1), extra)
	return wantErrorCode("a message whose attribute puts it one byte over the limit", err, "InvalidParameterValue")
}

// checkMaxAttributes verifies that a message is limited to ten attributes.
func checkMaxAttributes(ctx context.Context, w *awsEnv) error {
	q, err := w.newQueue(ctx)
	if err != nil {
		return err
	}
	many := map[string]types.MessageAttributeValue{}
	for i := range 10 {
		many["a"+strconv.Itoa(i)] = stringMessageAttribute("v")
	}
	if _, err := q.send(ctx, "x", withAttributes(many)); errorCode(err) != "" {
		return factDisprovedf("ten attributes were rejected: %v", err)
	} else if err != nil {
		return err
	}
	many["a10"] = stringMessageAttribute("v")
	_, err = q.send(ctx, "x", withAttributes(many))
	return wantErrorCode("a message with 11 attributes", err, "InvalidParameterValue")
}

// checkEmptyMessageRejected verifies that SQS rejects empty bodies and empty attribute values.
func checkEmptyMessageRejected(ctx context.Context, w *awsEnv) error {
	q, err := w.newQueue(ctx)
	if err != nil {
		return err
	}
	_, err = q.send(ctx, "")
	if err := wantErrorCode("an empty body", err, "MissingParameter", "InvalidParameterValue"); err != nil {
		return err
	}
	_, err = q.send(ctx, "x", withAttributes(map[string]types.MessageAttributeValue{"a": stringMessageAttribute("")}))
	return wantErrorCode("an attribute with an empty value", err, "InvalidParameterValue")
}

// checkAllowedCharacters verifies that bodies and attributes may contain only characters that are valid in XML.
func checkAllowedCharacters(ctx context.Context, w *awsEnv) error {
	q, err := w.newQueue(ctx)
	if err != nil {
		return err
	}
	good := "\t\n\r \u007f\u0085\ud7ff\ue000\ufffd\U00010000\U0010ffff"
	withGood := withAttributes(map[string]types.MessageAttributeValue{"a": stringMessageAttribute(good)})
	if _, err := q.send(ctx, good, withGood); errorCode(err) != "" {
		return factDisprovedf("allowed characters were rejected: %v", err)
	} else if err != nil {
		return err
	}
	var errs []error
	for _, bad := range []string{"\x01", "\x1f", "\ufffe", "\uffff"} {
		_, err := q.send(ctx, "x"+bad)
		errs = append(errs, wantErrorCode("a body with "+strconv.QuoteToASCII(bad), err, "InvalidMessageContents"))
		_, err = q.send(
			ctx, "x", withAttributes(map[string]types.MessageAttributeValue{"a": stringMessageAttribute("x" + bad)}),
		)
		errs = append(errs, wantErrorCode("an attribute with "+strconv.QuoteToASCII(bad),
			err, "InvalidParameterValue", "InvalidMessageContents"))
	}
	return errors.Join(errs...)
}

// checkQueueURLFromARN verifies that a queue's URL can be looked up from its account and name, which are the last two
// of the ARN's six parts. It also verifies that on AWS the URL's host includes the region, and that the URLs of two
// queues in the same account and region differ only in the queue name.
func checkQueueURLFromARN(ctx context.Context, w *awsEnv) error {
	q, err := w.newQueue(ctx)
	if err != nil {
		return err
	}
	attrs, err := q.attributes(ctx)
	if err != nil {
		return err
	}
	parts := strings.Split(attrs["QueueArn"], ":")
	region := w.sqs.Options().Region
	if len(parts) != 6 || parts[2] != "sqs" || parts[3] != region || parts[5] != q.name {
		return factDisprovedf("unexpected queue ARN %q", attrs["QueueArn"])
	}
	url, err := w.queueURLOf(ctx, parts[5], parts[4])
	if err != nil {
		return err
	}
	if url != q.url || !strings.HasSuffix(url, "/"+parts[4]+"/"+q.name) {
		return factDisprovedf("the URL of %s is %q, but CreateQueue returned %q", attrs["QueueArn"], url, q.url)
	}
	if host := "https://sqs." + region + "."; w.aws && !strings.HasPrefix(url, host) {
		return factDisprovedf("the URL %q does not begin with %s", url, host)
	}
	other, err := w.newQueue(ctx)
	if err != nil {
		return err
	}
	if strings.TrimSuffix(url, q.name)+other.name != other.url {
		return factDisprovedf("the URLs %q and %q differ in more than their names", url, other.url)
	}
	return nil
}

func (e *awsEnv) queueURLOf(ctx context.Context, name, account string) (string, error) {
	out, err := e.sqs.GetQueueUrl(ctx, getQueueURLInput(name, account))
	if err != nil {
		return "", err
	}
	return aws.ToString(out.QueueUrl), nil
}
