package sqs

import (
	"log/slog"
	"strings"

	"github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/internal/latelog"
	"github.com/claimonce/claimonce/queue"
)

// SenderConfig holds the settings of a [Sender]. Zero means the default.
type SenderConfig struct {
	// Client is copied. Default: the SDK's usual environment (profile, region, AWS_ENDPOINT_URL and so on).
	Client *sqs.Client
}

// The sender sets these attributes beside the key, the tenant and the creation time.
const (
	attributeOperationKey = "Operation-Key"
	attributeReplayed     = "Idempotent-Replayed"
)

// reservedBySender returns the names that a sender may set on any message.
func reservedBySender() []string {
	return []string{
		queue.DefaultKeyAttribute, queue.DefaultTenantAttribute, queue.DefaultCreatedAtAttribute,
		attributeOperationKey, attributeReplayed,
	}
}

// badName returns why SQS would reject an attribute name, or "".
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/sqs-message-metadata.html
func badName(name string) string {
	low := strings.ToLower(name)
	other := func(r rune) bool { return !isAlphanumeric(r) && !strings.ContainsRune("_-.", r) }
	switch {
	case name == "" || len(name) > 256:
		return "must have 1 to 256 characters"
	case strings.ContainsFunc(name, other):
		return "may have letters, digits, _ - and . only"
	case strings.HasPrefix(name, ".") || strings.HasSuffix(name, ".") || strings.Contains(name, ".."):
		return "must neither begin nor end with a full stop, nor have two in a row"
	case strings.HasPrefix(low, "aws.") || strings.HasPrefix(low, "amazon."):
		return "has a prefix that AWS reserves"
	}
	return ""
}

func isAlphanumeric(r rune) bool {
	return r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9'
}

// InheritLogger is how a consumer shares its logger. Until then the sender logs to [slog.Default].
func (s *Sender) InheritLogger(l *slog.Logger) { latelog.Bind(s.log, l) }
