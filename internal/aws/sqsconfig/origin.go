package sqsconfig

import (
	"path"
	"strings"
)

// AccountOf returns the account in a queue's URL. It returns "" if there is none, as in some emulators' URLs.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/sqs-queue-message-identifiers.html
func AccountOf(queueURL string) string {
	if account := path.Base(path.Dir(queueURL)); isAccount(account) {
		return account
	}
	return ""
}

// IsOriginName reports whether text has the form NAME or ACCOUNT/NAME, in which a dead letter names its queue.
func IsOriginName(text string) bool {
	if account, name, found := strings.Cut(text, "/"); found && isAccount(account) {
		text = name
	}
	return text != "" && !strings.ContainsAny(text, ":/")
}

func isAccount(text string) bool { return text != "" && strings.Trim(text, "0123456789") == "" }
