package sqsmessage

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/claimonce/claimonce/store"
)

// Sanitize rewrites a group ID or JSON body that SQS would reject into an equivalent form that SQS accepts.
// These values can come from customers, and a handler usually sends messages after its side effect, so rejecting them
// would leave the operation partially completed.
func Sanitize(m store.OutboxMessage) store.OutboxMessage {
	if m.Group != "" && !isValidGroupID(m.Group) {
		m.Group = fmt.Sprintf("%x", sha256.Sum256([]byte(m.Group)))
	}
	// Of the characters that SQS rejects, valid JSON can hold only these two, and only inside a string.
	if bytes.ContainsAny(m.Body, "\ufffe\uffff") && json.Valid(m.Body) {
		m.Body = []byte(strings.NewReplacer("\ufffe", `\ufffe`, "\uffff", `\uffff`).Replace(string(m.Body)))
	}
	return m
}

// isValidGroupID reports whether s is a valid MessageGroupId.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/APIReference/API_SendMessage.html
func isValidGroupID(s string) bool {
	const maxLength = 128
	return s != "" && len(s) <= maxLength && !strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' })
}

// IsValidText reports whether SQS accepts s as a message body or attribute value.
func IsValidText(s string) bool {
	return utf8.ValidString(s) && !strings.ContainsFunc(s, IsForbiddenRune)
}

// IsForbiddenRune reports whether SQS rejects r. SQS accepts only characters that are valid in XML 1.0.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/APIReference/API_SendMessage.html (MessageBody)
func IsForbiddenRune(r rune) bool {
	return r < ' ' && r != '\t' && r != '\n' && r != '\r' || r == '\ufffe' || r == '\uffff'
}

const maxAttributeNameLength = 256

// invalidAttributeNameReason explains why SQS would reject an attribute name, or returns "" if the name is valid.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/sqs-message-metadata.html
func invalidAttributeNameReason(name string) string {
	lower := strings.ToLower(name)
	isInvalid := func(r rune) bool { return !isAlphanumeric(r) && !strings.ContainsRune("_-.", r) }
	switch {
	case name == "" || len(name) > maxAttributeNameLength:
		return "must have 1 to 256 characters"
	case strings.ContainsFunc(name, isInvalid):
		return "may contain only letters, digits, underscores, hyphens and periods"
	case strings.HasPrefix(name, ".") || strings.HasSuffix(name, ".") || strings.Contains(name, ".."):
		return "must not begin or end with a period, or contain two in a row"
	case strings.HasPrefix(lower, "aws.") || strings.HasPrefix(lower, "amazon."):
		return "has a prefix that AWS reserves"
	}
	return ""
}

func isAlphanumeric(r rune) bool {
	return r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9'
}
