package sqsconfig

import (
	"fmt"
	"strings"

	"github.com/claimonce/claimonce/internal/aws/awsclient"
)

// AddDeadLetterQueueCommand returns a shell command that creates a dead-letter queue for the queue with the given URL
// and ARN, and sets the queue's redrive policy. The new policy cannot cause extra deliveries, because a queue without
// one has no limit.
func AddDeadLetterQueueCommand(url, arn string) string {
	// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/APIReference/API_CreateQueue.html
	const maxNameLength = 80
	base, isFIFO := strings.CutSuffix(url[strings.LastIndexByte(url, '/')+1:], ".fifo")
	suffix, attributes := "-dead", "MessageRetentionPeriod=1209600"
	if isFIFO {
		suffix += ".fifo"
		attributes += ",FifoQueue=true"
	}
	name := base[:min(len(base), maxNameLength-len(suffix))] + suffix

	const regionIndex, numFields = 3, 6 // arn:aws:sqs:region:account:name
	parts := strings.Split(arn, ":")
	if len(parts) != numFields { // An emulator may not report the ARN.
		parts = strings.Split("arn:aws:sqs:REGION:ACCOUNT:", ":")
	}
	parts[numFields-1] = name
	policy := fmt.Sprintf(`{"deadLetterTargetArn":%q,"maxReceiveCount":100}`, strings.Join(parts, ":"))
	target := "--region " + parts[regionIndex]
	if awsclient.IsEmulator(url) { // The AWS CLI ignores the host of a queue's URL.
		host, _, _ := strings.Cut(strings.TrimPrefix(url, "http://"), "/")
		target += " --endpoint-url http://" + host
	}
	return fmt.Sprintf("aws sqs create-queue %[1]s --queue-name %[2]s --attributes %[3]s && "+
		`aws sqs set-queue-attributes %[1]s --queue-url %[4]s --attributes '{"RedrivePolicy":%[5]q}'`,
		target, name, attributes, url, policy)
}
