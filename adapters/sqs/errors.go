package sqs

import (
	"errors"
	"fmt"
	"strings"

	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/aws/smithy-go"

	"github.com/claimonce/claimonce/internal/aws/awsclient"
	"github.com/claimonce/claimonce/queue"
)

var (
	errClosed         = errors.New("the source is closed")
	errNoReceipt      = errors.New("the message was not received by this source")
	errAlreadySettled = fmt.Errorf("%w: it was nacked or deleted", queue.ErrNotHeld)
	errExpired        = fmt.Errorf("%w: its visibility timeout has expired", queue.ErrNotHeld)
	errHandleRejected = fmt.Errorf("%w: SQS rejected its handle in an earlier call", queue.ErrNotHeld)
)

// batchEntryError describes the failure of a single entry in a batch request.
type batchEntryError struct {
	code, message string
	retryable     bool
}

// Error implements error.
func (e *batchEntryError) Error() string {
	if e.message == "" {
		return e.code
	}
	return e.code + ": " + e.message
}

// errorCode returns the SQS error code of err, without any protocol-specific prefix.
func errorCode(err error) string {
	code := ""
	if e, ok := errors.AsType[*batchEntryError](err); ok {
		code = e.code
	} else if apiErr, ok := errors.AsType[smithy.APIError](err); ok {
		code = apiErr.ErrorCode()
	}
	code = strings.TrimPrefix(code, "com.amazonaws.sqs#")
	return strings.TrimPrefix(code, "AWS.SimpleQueueService.")
}

// wrapError classifies an error for the consumer, and adds advice.
func (s *Source) wrapError(what string, err error) error {
	return s.wrapQueueError(what, queueNameOf(s.url), err)
}

// wrapRedriveError is like wrapQueueError, but lists a redrive's permissions, which are the reverse of a worker's.
func (s *Source) wrapRedriveError(what, name string, err error) error {
	if !strings.HasPrefix(errorCode(err), "AccessDenied") {
		return s.wrapQueueError(what, name, err)
	}
	return fmt.Errorf("sqs: %s %s: %w: access is denied: a redrive needs sqs:SendMessage on the queue, "+
		"and sqs:DeleteMessage on the dead-letter queue: %w", what, name, queue.ErrMisconfigured, err)
}

func (s *Source) wrapQueueError(what, name string, err error) error {
	if err == nil {
		return nil
	}
	prefix := "sqs: " + what + " " + name
	if s.connectOnce.IsConnected() {
		prefix += " in region " + s.client.Options().Region
	}
	switch {
	case errors.Is(err, queue.ErrNotHeld):
	case isHandleRejected(err):
		return fmt.Errorf("%s: %w: %s: %w", prefix, queue.ErrNotHeld, invalidReceiptHandleReason(err), err)
	default:
		if hint := errorAdvice(err); hint != "" {
			return fmt.Errorf("%s: %w: %s: %w", prefix, queue.ErrMisconfigured, hint, err)
		}
		if hint := quotaHint(err); hint != "" {
			return fmt.Errorf("%s: %s: %w", prefix, hint, err)
		}
	}
	return fmt.Errorf("%s: %w", prefix, err)
}

// isHandleRejected reports whether SQS rejected the receipt handle, which ends the delivery.
func isHandleRejected(err error) bool { return invalidReceiptHandleReason(err) != "" }

// invalidReceiptHandleReason explains why SQS rejected a receipt handle, or returns "" if err is some other error. It
// has to inspect the error text, because SQS returns InvalidParameterValue both for a stale handle and for a visibility
// timeout beyond the 12-hour limit. It checks error codes as well as types, because errors from batch entries and from
// SQS-compatible servers are untyped.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/APIReference/API_ChangeMessageVisibility.html
func invalidReceiptHandleReason(err error) string {
	const (
		invalid     = "its receipt handle is no longer valid"
		notInFlight = "the message is not in flight: its visibility timeout elapsed, or it was deleted"
		expired     = "its receipt handle has expired: the visibility timeout elapsed before the message was settled"
	)
	code, text := errorCode(err), strings.ToLower(err.Error())
	switch {
	case code == "MessageNotInflight" || isErrorType[*types.MessageNotInflight](err):
		return notInFlight
	case code == "ReceiptHandleIsInvalid" || isErrorType[*types.ReceiptHandleIsInvalid](err):
	case code != "InvalidParameterValue" ||
		!strings.Contains(text, "receipthandle") && !strings.Contains(text, "receipt handle"):
		return ""
	}
	switch {
	case strings.Contains(text, "expired"):
		return expired
	case strings.Contains(text, "not available") || strings.Contains(text, "does not exist"):
		return notInFlight
	}
	return invalid
}

func isErrorType[E error](err error) bool {
	_, ok := errors.AsType[E](err)
	return ok
}

func isQueueMissing(err error) bool {
	code := errorCode(err)
	return code == "QueueDoesNotExist" || code == "NonExistentQueue"
}

// errorAdvice returns advice on how to fix err, or "" if a retry may succeed.
func errorAdvice(err error) string {
	if isQueueMissing(err) {
		// SQS also reports a queue as missing if the caller lacks permission to access it:
		// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/troubleshooting-api-errors.html
		return "the queue does not exist, or these credentials cannot access it: " +
			"check its URL, the account, the region and the permissions"
	}
	switch errorCode(err) {
	case "InvalidAddress":
		return "the queue's URL does not belong to this region or endpoint"
	case "AccessDenied", "AccessDeniedException":
		return "access is denied: allow sqs:ReceiveMessage, sqs:DeleteMessage, " +
			"sqs:ChangeMessageVisibility and sqs:GetQueueAttributes on the queue, " +
			"and sqs:SendMessage and sqs:GetQueueAttributes on the dead-letter queue"
	case "InvalidClientTokenId", "UnrecognizedClientException",
		"SignatureDoesNotMatch", "InvalidAccessKeyId", "InvalidSecurity",
		"MissingAuthenticationToken", "MissingAuthenticationTokenException", "IncompleteSignature", "OptInRequired":
		return awsclient.RejectedCredentialsAdvice
	case "ExpiredToken", "ExpiredTokenException":
		return awsclient.ExpiredCredentialsAdvice
	}
	if isKMSKeyError(err) {
		return "the queue's encryption key cannot be used: " +
			"allow kms:Decrypt, and kms:GenerateDataKey for dead letters"
	}
	if awsclient.IsTransientConfigError(err) {
		return ""
	}
	text := err.Error()
	if strings.Contains(text, "failed to retrieve credentials") ||
		strings.Contains(text, "get identity") || strings.Contains(text, "get credentials") {
		return "no credentials: " + awsclient.MissingCredentialsAdvice
	}
	return ""
}

// isKMSKeyError reports whether err means that the queue's KMS key is unusable until an operator intervenes. Each code
// has two spellings: a failed request uses the one from the legacy Query protocol, which AWS sends in a header, while a
// failed batch entry may use either.
func isKMSKeyError(err error) bool {
	switch errorCode(err) {
	case "KmsAccessDenied", "KmsDisabled", "KmsInvalidKeyUsage", "KmsInvalidState", "KmsNotFound", "KmsOptInRequired",
		"KMS.AccessDeniedException", "KMS.DisabledException", "KMS.InvalidKeyUsageException",
		"KMS.InvalidStateException", "KMS.NotFoundException", "KMS.OptInRequired":
		return true
	}
	return false
}

// redactHandles removes receipt handles from an error's text, because someone reading the logs could use a handle to
// delete the message.
func redactHandles(err error, handles []string) error {
	if err == nil {
		return nil
	}
	text := err.Error()
	redacted := text
	for _, h := range handles {
		redacted = redactSecret(redacted, h)
	}
	if redacted == text {
		return err
	}
	return &redactedError{err, redacted}
}

func redactSecret(text, secret string) string {
	if secret == "" {
		return text
	}
	return strings.ReplaceAll(text, secret, "…")
}

// A redactedError wraps an error and replaces its text with a redacted version.
type redactedError struct {
	err  error
	text string
}

func (e *redactedError) Error() string { return e.text }

func (e *redactedError) Unwrap() error { return e.err }

// quotaHint explains a quota error. Such errors do not lose messages, because the consumer retries with backoff.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/quotas-queues.html
func quotaHint(err error) string {
	if errorCode(err) != "OverLimit" {
		return ""
	}
	return "the queue has too many messages in flight; " +
		"look for consumers that hold messages for a long time, or ask AWS for a higher quota"
}
