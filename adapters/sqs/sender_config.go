package sqs

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"github.com/claimonce/claimonce/internal/latelog"
	"github.com/claimonce/claimonce/queue"
)

// A [Sender] sets these attributes in addition to those named in [SenderConfig].
const (
	AttributeOperationKey = "Operation-Key"       // key of the sending operation
	AttributeReplayed     = "Idempotent-Replayed" // "true", or absent
)

// SenderConfig holds the settings of a [Sender]. Zero means the default.
// Use the attribute names that the receiving consumer expects.
type SenderConfig struct {
	// KeyAttribute names the attribute of the message's key. Default "Idempotency-Key".
	KeyAttribute string
	// TenantAttribute names the attribute for the operation's tenant, if it has one. The default is "Tenant".
	TenantAttribute string
	// CreatedAtAttribute names the attribute for the RFC 3339 creation time. The default is "Operation-Created-At".
	CreatedAtAttribute string
	// Logger gets warnings and errors. Default: the consumer's logger.
	Logger *slog.Logger
}

func (c SenderConfig) withDefaults() SenderConfig {
	if c.KeyAttribute == "" {
		c.KeyAttribute = "Idempotency-Key"
	}
	if c.TenantAttribute == "" {
		c.TenantAttribute = queue.DefaultTenantAttribute
	}
	if c.CreatedAtAttribute == "" {
		c.CreatedAtAttribute = "Operation-Created-At"
	}
	if c.Logger == nil {
		c.Logger = latelog.New()
	}
	return c
}

// reserved are the names that a sender sets itself.
func (c SenderConfig) reserved() []string {
	return []string{c.KeyAttribute, c.TenantAttribute, c.CreatedAtAttribute, AttributeOperationKey, AttributeReplayed}
}

func (c SenderConfig) validate() error {
	var errs []error
	seen := map[string]bool{}
	for _, name := range c.reserved() {
		if why := badName(name); why != "" {
			errs = append(errs, fmt.Errorf("the attribute's name %q %s", name, why))
		}
		if low := strings.ToLower(name); seen[low] {
			errs = append(errs, fmt.Errorf("%q names two attributes; "+
				"KeyAttribute, TenantAttribute and CreatedAtAttribute must differ from each other, "+
				"from %s and from %s", name, AttributeOperationKey, AttributeReplayed))
		} else {
			seen[low] = true
		}
	}
	return errors.Join(errs...)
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

// InheritLogger implements [consumer.LogInheritor].
func (s *Sender) InheritLogger(l *slog.Logger) { latelog.Bind(s.cfg.Logger, l) }
