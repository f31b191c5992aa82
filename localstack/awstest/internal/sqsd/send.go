package sqsd

import (
	"crypto/md5" //nolint:gosec // SQS uses MD5 for message checksums, not for security
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/claimonce/claimonce/localstack/awstest/internal/wire"
)

type sendInput struct {
	QueueUrl                string
	ID                      string `json:"Id"` // set only in batch entries
	MessageBody             string
	DelaySeconds            *int
	MessageAttributes       map[string]messageAttribute
	MessageSystemAttributes map[string]messageAttribute
	MessageGroupID          string `json:"MessageGroupId"`
	MessageDeduplicationID  string `json:"MessageDeduplicationId"`
}

type sendOutput struct {
	ID                           string `json:"Id,omitempty"` // set only in batch entries
	MessageID                    string `json:"MessageId"`
	MD5OfMessageBody             string
	MD5OfMessageAttributes       string `json:",omitempty"`
	MD5OfMessageSystemAttributes string `json:",omitempty"`
	SequenceNumber               string `json:",omitempty"`
}

func (h apiHandler) sendMessage(in sendInput) (any, *wire.Error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	q, err := h.queueByURL(in.QueueUrl)
	if err != nil {
		return nil, err
	}
	out, err := h.enqueue(q, in)
	if err != nil {
		return nil, err
	}
	out.ID = ""
	return out, nil
}

// enqueue adds one message to a queue, unless it is a duplicate on a FIFO queue. The caller holds mu.
func (s *Server) enqueue(q *queue, in sendInput) (sendOutput, *wire.Error) {
	if err := in.check(q.intAttribute("MaximumMessageSize")); err != nil {
		return sendOutput{}, err
	}
	if err := q.checkGroupAndDedupIDs(in); err != nil {
		return sendOutput{}, err
	}
	delay, err := q.deliveryDelay(in)
	if err != nil {
		return sendOutput{}, err
	}
	now := time.Now()
	m := &message{
		body: in.MessageBody, attributes: in.MessageAttributes, senderSystemAttributes: in.MessageSystemAttributes,
		group: in.MessageGroupID, dedupID: in.MessageDeduplicationID, sentAt: now, visibleAt: now.Add(delay),
	}
	first := s.findDuplicate(q, m, now)
	if first == nil {
		m.id = s.newID(now)
		m.seq = s.serial
		q.insert(m, now)
		first = m
	}
	out := sendOutput{
		ID: in.ID, MessageID: first.id, MD5OfMessageBody: md5Hex(in.MessageBody),
		MD5OfMessageAttributes:       attributesMD5(in.MessageAttributes),
		MD5OfMessageSystemAttributes: attributesMD5(in.MessageSystemAttributes),
	}
	if q.fifo {
		out.SequenceNumber = first.sequenceNumber()
	}
	return out, nil
}

// findDuplicate returns the original message if m duplicates one that was sent to a FIFO queue in the last five
// minutes. Otherwise it returns nil and, on a FIFO queue, adds m to the deduplication cache.
func (s *Server) findDuplicate(q *queue, m *message, now time.Time) *message {
	if !q.fifo {
		return nil
	}
	if m.dedupID == "" { // checkGroupAndDedupIDs allows this only with content-based deduplication
		sum := sha256.Sum256([]byte(m.body))
		m.dedupID = hex.EncodeToString(sum[:])
	}
	key := q.dedupKey(m)
	if first := q.recentSends.find(key, now); first != nil {
		return first
	}
	q.recentSends.add(key, m, now)
	return nil
}

// checkGroupAndDedupIDs validates the group and deduplication IDs. A standard queue accepts a group ID, which SQS uses
// for fair queues, but not a deduplication ID.
func (q *queue) checkGroupAndDedupIDs(in sendInput) *wire.Error {
	if !isValidGroupOrDedupID(in.MessageGroupID) {
		return invalidValueError(in.MessageGroupID, "MessageGroupId",
			"MessageGroupId can only include alphanumeric and punctuation characters. 1 to 128 in length.")
	}
	if !isValidGroupOrDedupID(in.MessageDeduplicationID) {
		return invalidValueError(in.MessageDeduplicationID, "MessageDeduplicationId",
			"MessageDeduplicationId can only include alphanumeric and punctuation characters. 1 to 128 in length.")
	}
	if !q.fifo && in.MessageDeduplicationID != "" {
		return invalidValueError(in.MessageDeduplicationID, "MessageDeduplicationId",
			"The request include parameter that is not valid for this queue type.")
	}
	return q.requireFIFOIDs(in)
}

// requireFIFOIDs rejects a message for a FIFO queue if a required group or deduplication ID is missing.
func (q *queue) requireFIFOIDs(in sendInput) *wire.Error {
	switch {
	case q.fifo && in.MessageGroupID == "":
		return missingParameterError("MessageGroupId")
	case q.fifo && in.MessageDeduplicationID == "" && q.attributes["ContentBasedDeduplication"] != "true":
		return apiError("InvalidParameterValue", "The queue should either have ContentBasedDeduplication enabled or "+
			"MessageDeduplicationId provided explicitly.")
	}
	return nil
}

func isValidGroupOrDedupID(id string) bool {
	return len(id) <= maxIDLength && !strings.ContainsFunc(id, func(r rune) bool { return r <= ' ' || r > '~' })
}

func (q *queue) deliveryDelay(in sendInput) (time.Duration, *wire.Error) {
	switch d := in.DelaySeconds; {
	case d == nil:
		return q.durationAttribute("DelaySeconds"), nil
	case *d < 0 || *d > maxDelaySeconds:
		return 0, invalidValueError(*d, "DelaySeconds", "DelaySeconds must be >= 0 and <= 900.")
	case q.fifo && *d > 0:
		return 0, invalidValueError(*d, "DelaySeconds",
			"The request include parameter that is not valid for this queue type.")
	default:
		return time.Duration(*d) * time.Second, nil
	}
}

func (h apiHandler) sendMessageBatch(in batchInput[sendInput]) (any, *wire.Error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	q, err := h.queueByURL(in.QueueUrl)
	if err != nil {
		return nil, err
	}
	ids, total := []string{}, 0
	for _, e := range in.Entries {
		ids = append(ids, e.ID)
		total += e.size()
	}
	if err := checkBatch(ids); err != nil {
		return nil, err
	}
	if total > maxMessageBytes {
		return nil, apiError("BatchRequestTooLong",
			"Batch requests cannot be longer than %d bytes. You have sent %d bytes.", maxMessageBytes, total)
	}
	for _, e := range in.Entries {
		// On SQS, a missing FIFO ID fails the whole batch, whereas other errors fail only their own entry.
		if err := q.requireFIFOIDs(e); err != nil {
			return nil, apiError("InvalidParameterValue", "%s", err.Message)
		}
	}
	var res batchOutput
	for _, e := range in.Entries {
		if out, err := h.enqueue(q, e); err != nil {
			res.addFailure(e.ID, err)
		} else {
			res.addSuccess(out)
		}
	}
	return res, nil
}

// maxMessageBytes is the maximum size of a single message, and also the maximum total size of a batch.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/quotas-messages.html
const maxMessageBytes = 1 << 20

// size returns the message size as AWS calculates it: the body plus the name, type and value of each attribute.
func (in sendInput) size() int {
	n := len(in.MessageBody)
	for name, a := range in.MessageAttributes {
		n += len(name) + len(a.DataType) + len(a.BinaryValue)
		if a.StringValue != nil {
			n += len(*a.StringValue)
		}
	}
	return n
}

// check validates the message against the rules that apply to both standard and FIFO queues.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/sqs-message-metadata.html
func (in sendInput) check(limit int) *wire.Error {
	if in.MessageBody == "" {
		return missingParameterError("MessageBody")
	}
	if !isValidText(in.MessageBody) {
		return apiError("InvalidMessageContents", "Invalid characters in the message body.")
	}
	if len(in.MessageAttributes) > maxAttributes {
		return apiError("InvalidParameterValue", "Number of message attributes [%d] exceeds the allowed maximum [10].",
			len(in.MessageAttributes))
	}
	for _, name := range slices.Sorted(maps.Keys(in.MessageAttributes)) {
		if err := checkAttribute(name, in.MessageAttributes[name]); err != nil {
			return err
		}
	}
	for name, a := range in.MessageSystemAttributes {
		if name != "AWSTraceHeader" || a.DataType != "String" || a.StringValue == nil || *a.StringValue == "" {
			return apiError("InvalidParameterValue", "Message system attribute '%s' is invalid: "+
				"only AWSTraceHeader can be set, as a String that is not empty.", name)
		}
	}
	if in.size() > limit {
		return apiError("InvalidParameterValue",
			"One or more parameters are invalid. Reason: Message must be shorter than %d bytes.", limit)
	}
	return nil
}

func checkAttribute(name string, a messageAttribute) *wire.Error {
	lower := strings.ToLower(name)
	strayDot := strings.HasPrefix(name, ".") || strings.HasSuffix(name, ".") || strings.Contains(name, "..")
	reserved := strings.HasPrefix(lower, "aws.") || strings.HasPrefix(lower, "amazon.")
	// The documentation allows only ASCII, but SQS accepts other letters too.
	badRune := strings.ContainsFunc(name, func(r rune) bool {
		return !unicode.IsLetter(r) && !strings.ContainsRune("0123456789_-.", r)
	})
	if name == "" || len(name) > maxAttributeNameLength || badRune || strayDot || reserved {
		return apiError("InvalidParameterValue", "The message attribute name %q is invalid.", name)
	}
	kind, _, _ := strings.Cut(a.DataType, ".")
	switch {
	case kind != "String" && kind != "Number" && kind != "Binary" || len(a.DataType) > maxAttributeNameLength:
		return apiError("InvalidParameterValue", "The type of message (user) attribute '%s' is invalid. "+
			"You must use only the following supported type prefixes: Binary, Number, String.", name)
	case kind == "Binary" && len(a.BinaryValue) == 0,
		kind != "Binary" && (a.StringValue == nil || *a.StringValue == ""):
		return apiError("InvalidParameterValue",
			"Message (user) attribute '%s' must contain a non-empty value of type '%s'.", name, kind)
	case kind == "Binary" && a.StringValue != nil, kind != "Binary" && a.BinaryValue != nil:
		return apiError("InvalidParameterValue", "Message (user) attribute '%s' has a value that is not of its type.",
			name)
	case kind != "Binary" && !isValidText(*a.StringValue):
		return apiError("InvalidParameterValue", "Invalid characters in the value of message attribute '%s'.", name)
	case kind == "Number" && !isNumber(*a.StringValue):
		return apiError("InvalidParameterValue", "Can't cast the value of message (user) attribute '%s' to a number.",
			name)
	}
	return nil
}

// isNumber reports whether s is a decimal number with at most 38 digits and an optional exponent from -128 to 126.
func isNumber(s string) bool {
	var digits, exponent int
	mantissa := s
	if i := strings.IndexAny(s, "eE"); i >= 0 {
		n, err := strconv.Atoi(s[i+1:])
		if err != nil {
			return false
		}
		mantissa = s[:i]
		exponent = n
	}
	point, started := false, false
	unsigned := strings.TrimLeft(mantissa, "+-")
	for _, r := range unsigned {
		switch {
		case r == '.' && !point:
			point = true
		case r < '0' || r > '9':
			return false
		case r != '0' || started:
			digits++
			started = true
		}
	}
	return len(mantissa)-len(unsigned) <= 1 && strings.ContainsAny(mantissa, "0123456789") &&
		digits <= 38 && exponent >= -128 && exponent <= 126
}

// isValidName reports whether s consists of 1 to limit ASCII letters, digits, underscores and hyphens.
func isValidName(s string, limit int) bool {
	isInvalid := func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && !strings.ContainsRune("_-", r)
	}
	return s != "" && len(s) <= limit && !strings.ContainsFunc(s, isInvalid)
}

// isValidText reports whether s contains only characters that SQS allows: #x9, #xA, #xD, #x20 to #xD7FF, #xE000 to
// #xFFFD, and #x10000 to #x10FFFF.
func isValidText(s string) bool {
	isInvalid := func(r rune) bool {
		return r < 0x20 && r != '\t' && r != '\n' && r != '\r' || r == 0xFFFE || r == 0xFFFF
	}
	return utf8.ValidString(s) && !strings.ContainsFunc(s, isInvalid)
}

func md5Hex(s string) string {
	sum := md5.Sum([]byte(s)) //nolint:gosec // a checksum, not used for security
	return hex.EncodeToString(sum[:])
}

// attributesMD5 returns the digest that clients use to verify message attributes, or "" if there are no attributes.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/sqs-message-metadata.html#sqs-attributes-md5-message-digest-calculation
func attributesMD5(attributes map[string]messageAttribute) string {
	if len(attributes) == 0 {
		return ""
	}
	h := md5.New() //nolint:gosec // a checksum, not used for security
	put := func(b []byte) {
		var n [4]byte
		binary.BigEndian.PutUint32(n[:], uint32(len(b))) //nolint:gosec // bounded by the message's size
		h.Write(n[:])
		h.Write(b)
	}
	for _, name := range slices.Sorted(maps.Keys(attributes)) {
		a := attributes[name]
		put([]byte(name))
		put([]byte(a.DataType))
		if strings.HasPrefix(a.DataType, "Binary") {
			h.Write([]byte{2})
			put(a.BinaryValue)
		} else {
			h.Write([]byte{1})
			put([]byte(*a.StringValue))
		}
	}
	return hex.EncodeToString(h.Sum(nil))
}
