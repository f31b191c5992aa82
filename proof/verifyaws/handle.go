package main

import "strings"

// handleIsOver copies the rule in adapters/sqs/errors.go for an expired receipt handle. InvalidParameterValue also
// covers errors that leave the message held, so the error's text decides.
func handleIsOver(err error) bool {
	switch codeOf(err) {
	case "ReceiptHandleIsInvalid", "MessageNotInflight":
		return true
	case "InvalidParameterValue":
		said := strings.ToLower(err.Error())
		return strings.Contains(said, "receipthandle") || strings.Contains(said, "receipt handle")
	}
	return false
}
