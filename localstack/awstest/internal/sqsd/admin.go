package sqsd

import (
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/claimonce/claimonce/localstack/awstest/internal/wire"
)

func (s *Server) queueARN(name string) string {
	return "arn:aws:sqs:" + s.region + ":" + s.account + ":" + name
}

func (h apiHandler) queueURL(name string) string {
	return "http://" + h.host + "/" + h.account + "/" + name
}

type queueURLOutput struct {
	QueueURL string `json:"QueueUrl"`
}

type createQueueInput struct {
	QueueName  string
	Attributes map[string]string
}

const fifoSuffix = ".fifo"

// checkFIFOName validates the queue name and reports whether the request is for a FIFO queue. The name must end in
// .fifo if and only if the FifoQueue attribute is true.
func (in createQueueInput) checkFIFOName() (fifo bool, apiErr *wire.Error) {
	name, hasSuffix := strings.CutSuffix(in.QueueName, fifoSuffix)
	switch v, given := in.Attributes["FifoQueue"]; {
	case v == "true" && (!hasSuffix || !isValidName(name, maxNameLength-len(fifoSuffix))):
		return false, apiError("InvalidParameterValue", "The name of a FIFO queue can only include alphanumeric "+
			"characters, hyphens, or underscores, must end with .fifo suffix and be 1 to 80 in length.")
	case v == "true":
		return true, nil
	case given:
		return false, apiError("InvalidAttributeName", "Unknown Attribute FifoQueue.")
	case !isValidName(in.QueueName, maxNameLength):
		return false, apiError("InvalidParameterValue",
			"Can only include alphanumeric characters, hyphens, or underscores. 1 to 80 in length")
	}
	return false, nil
}

func (h apiHandler) createQueue(in createQueueInput) (any, *wire.Error) {
	fifo, err := in.checkFIFOName()
	if err != nil {
		return nil, err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	q := newQueue(in.QueueName, fifo, time.Now())
	if err := h.applyAttributes(q, in.Attributes); err != nil {
		return nil, err
	}
	if old := h.queues[in.QueueName]; old != nil {
		for _, name := range slices.Sorted(maps.Keys(in.Attributes)) {
			if old.attributes[name] != q.attributes[name] {
				return nil, apiError("QueueNameExists",
					"A queue already exists with the same name and a different value for attribute %s", name)
			}
		}
		return queueURLOutput{h.queueURL(old.name)}, nil
	}
	h.queues[in.QueueName] = q
	return queueURLOutput{h.queueURL(q.name)}, nil
}

type queueAdminInput struct {
	QueueUrl               string
	QueueName              string
	QueueOwnerAWSAccountID string `json:"QueueOwnerAWSAccountId"`
	AttributeNames         []string
	Attributes             map[string]string
}

func (h apiHandler) getQueueURL(in queueAdminInput) (any, *wire.Error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if in.QueueName == "" {
		return nil, missingParameterError("QueueName")
	}
	if h.queues[in.QueueName] == nil || in.QueueOwnerAWSAccountID != "" && in.QueueOwnerAWSAccountID != h.account {
		return nil, queueNotFoundError()
	}
	return queueURLOutput{h.queueURL(in.QueueName)}, nil
}

type listQueuesInput struct {
	QueueNamePrefix string
	MaxResults      *int
	NextToken       string // the last queue name on the previous page
}

// listQueueNames returns one page of the queue names that match the prefix, along with the token for the next page.
func (s *Server) listQueueNames(in listQueuesInput) (names []string, next string, apiErr *wire.Error) {
	limit := maxQueuesListed
	if in.MaxResults != nil {
		limit = *in.MaxResults
		if limit < 1 || limit > maxQueuesListed {
			return nil, "", invalidValueError(limit, "MaxResults", "Must be between 1 and 1000, if provided.")
		}
	}
	for _, name := range slices.Sorted(maps.Keys(s.queues)) {
		if name <= in.NextToken || !strings.HasPrefix(name, in.QueueNamePrefix) {
			continue
		}
		if len(names) < limit {
			names = append(names, name)
			continue
		}
		if in.MaxResults != nil { // without MaxResults, the list is truncated and no token is returned
			next = names[limit-1]
		}
		break
	}
	return names, next, nil
}

func (h apiHandler) queueURLs(names []string) []string {
	out := []string{}
	for _, name := range names {
		out = append(out, h.queueURL(name))
	}
	return out
}

func (h apiHandler) listQueues(in listQueuesInput) (any, *wire.Error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	names, next, err := h.listQueueNames(in)
	if err != nil {
		return nil, err
	}
	return struct {
		QueueUrls []string
		NextToken string `json:",omitempty"`
	}{h.queueURLs(names), next}, nil
}

func (h apiHandler) deleteQueue(in queueAdminInput) (any, *wire.Error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	q, err := h.queueByURL(in.QueueUrl)
	if err != nil {
		return nil, err
	}
	delete(h.queues, q.name)
	q.wakePolls() // let waiting polls see that the queue was deleted
	return nil, nil
}

func (h apiHandler) purgeQueue(in queueAdminInput) (any, *wire.Error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	q, err := h.queueByURL(in.QueueUrl)
	if err != nil {
		return nil, err
	}
	for _, m := range slices.Collect(maps.Values(q.byID)) {
		q.remove(m)
	}
	q.recentSends = fifoDedupCache{} // On SQS, a purge also clears the deduplication IDs.
	return nil, nil
}

// attributeRange holds a setting's default, minimum and maximum.
type attributeRange struct{ def, low, high int }

// numericAttributeRanges returns the default and valid range of each numeric queue attribute, in the API's units.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/APIReference/API_SetQueueAttributes.html
func numericAttributeRanges() map[string]attributeRange {
	const day = 24 * 60 * 60
	return map[string]attributeRange{
		"VisibilityTimeout":             {30, 0, maxVisibilitySeconds},
		"DelaySeconds":                  {0, 0, maxDelaySeconds},
		"MaximumMessageSize":            {maxMessageBytes, 1024, maxMessageBytes},
		"MessageRetentionPeriod":        {4 * day, 60, 14 * day},
		"ReceiveMessageWaitTimeSeconds": {0, 0, maxWaitSeconds},
	}
}

// fifoAttributeAllowedValues returns the allowed values of each FIFO-only attribute. The first value is the default.
func fifoAttributeAllowedValues() map[string][]string {
	return map[string][]string{
		"FifoQueue":                 {"true"},
		"ContentBasedDeduplication": {"false", "true"},
		"DeduplicationScope":        {"queue", "messageGroup"},
		"FifoThroughputLimit":       {"perQueue", "perMessageGroupId"},
	}
}

// passThroughSettings returns the names of the attributes that are either stored unchecked or validated separately.
func passThroughSettings() []string {
	return []string{
		"Policy", "RedrivePolicy", "RedriveAllowPolicy", "KmsMasterKeyId",
		"KmsDataKeyReusePeriodSeconds", "SqsManagedSseEnabled",
	}
}

func defaultAttributes(fifo bool) map[string]string {
	out := map[string]string{"SqsManagedSseEnabled": "true"}
	for name, r := range numericAttributeRanges() {
		out[name] = strconv.Itoa(r.def)
	}
	if fifo {
		for name, choices := range fifoAttributeAllowedValues() {
			out[name] = choices[0]
		}
	}
	return out
}

// applyAttributes sets all attributes, or none if one is invalid. The caller holds mu.
func (s *Server) applyAttributes(q *queue, attributes map[string]string) *wire.Error {
	next := maps.Clone(q.attributes)
	for _, name := range slices.Sorted(maps.Keys(attributes)) {
		v, err := s.normalizeAttribute(q, name, attributes[name])
		if err != nil {
			return err
		}
		next[name] = v
		if v == "" {
			delete(next, name) // An empty value removes a policy.
		}
	}
	if next["FifoThroughputLimit"] == "perMessageGroupId" && next["DeduplicationScope"] != "messageGroup" {
		return apiError("InvalidAttributeValue",
			"The perMessageGroupId value is allowed only when the value for DeduplicationScope is messageGroup.")
	}
	q.attributes = next
	q.redrive, _ = parseRedrivePolicy(next["RedrivePolicy"]) // checked by normalizeAttribute
	return nil
}

// normalizeAttribute validates an attribute value and returns the canonical form in which it is stored and compared.
func (s *Server) normalizeAttribute(q *queue, name, v string) (string, *wire.Error) {
	if r, ok := numericAttributeRanges()[name]; ok {
		n, err := strconv.Atoi(v)
		if err != nil || n < r.low || n > r.high {
			return "", apiError("InvalidAttributeValue", "Invalid value for the parameter %s.", name)
		}
		return strconv.Itoa(n), nil
	}
	if choices, ok := fifoAttributeAllowedValues()[name]; ok && q.fifo {
		if !slices.Contains(choices, v) {
			return "", apiError("InvalidAttributeValue", "Invalid value for the parameter %s.", name)
		}
		return v, nil
	}
	switch {
	case name == "RedrivePolicy" && v != "":
		return s.checkRedrivePolicy(q, v)
	case slices.Contains(passThroughSettings(), name):
		return v, nil
	}
	return "", apiError("InvalidAttributeName", "Unknown Attribute %s.", name)
}

func (h apiHandler) setQueueAttributes(in queueAdminInput) (any, *wire.Error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	q, err := h.queueByURL(in.QueueUrl)
	if err != nil {
		return nil, err
	}
	if err := h.applyAttributes(q, in.Attributes); err != nil {
		return nil, err
	}
	q.modified = time.Now()
	q.wakePolls()
	return nil, nil
}

func (h apiHandler) getQueueAttributes(in queueAdminInput) (any, *wire.Error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	q, err := h.queueByURL(in.QueueUrl)
	if err != nil {
		return nil, err
	}
	all, out := h.allAttributes(q), map[string]string{}
	for _, name := range in.AttributeNames {
		v, ok := all[name]
		_, fifo := fifoAttributeAllowedValues()[name]
		switch {
		case name == "All":
			maps.Copy(out, all)
		case ok:
			out[name] = v
		case !fifo && !slices.Contains(passThroughSettings(), name):
			return nil, apiError("InvalidAttributeName", "Unknown Attribute %s.", name)
		}
	}
	return struct {
		Attributes map[string]string `json:",omitempty"`
	}{out}, nil
}

// allAttributes returns a queue's settings and message counts. The caller holds mu.
func (s *Server) allAttributes(q *queue) map[string]string {
	visible, inFlight, delayed := q.messageCounts(time.Now())
	all := maps.Clone(q.attributes)
	all["QueueArn"] = s.queueARN(q.name)
	all["CreatedTimestamp"] = strconv.FormatInt(q.created.Unix(), 10)
	all["LastModifiedTimestamp"] = strconv.FormatInt(q.modified.Unix(), 10)
	all["ApproximateNumberOfMessages"] = strconv.Itoa(visible)
	all["ApproximateNumberOfMessagesNotVisible"] = strconv.Itoa(inFlight)
	all["ApproximateNumberOfMessagesDelayed"] = strconv.Itoa(delayed)
	return all
}
