package sqs

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/internal/jsonvalue"
	"github.com/claimonce/claimonce/internal/letterid"
	"github.com/claimonce/claimonce/queue"
)

// These attributes are added to a dead letter. If they do not fit, attributeAll holds them as one JSON object.
// If the message has ten attributes already, one of them moves into that object too, under "Attributes".
// Producers must not use the prefix Claimonce-, in any case.
const (
	attributeReason   = "Claimonce-Reason"
	attributeDetail   = "Claimonce-Detail" // for people; at most 500 bytes
	attributeAttempts = "Claimonce-Attempts"
	attributeIdentity = "Claimonce-Identity" // JSON: operation, tenant, key, key_hash and created_at
	attributeSource   = "Claimonce-Source"   // the queue's name
	attributeSent     = "Claimonce-Sent"     // when the message was first sent, as in 2026-01-31T12:00:00.000Z
	attributeHistory  = "Claimonce-History"  // JSON: state, first_attempt_at, finished, in_doubt and redrive (advice)
	attributeAll      = "Claimonce-Dead-Letter"
	attributeStub     = "Claimonce-Stub" // marks a part of a message that could not be copied: "MESSAGE-ID 2/5"
)

const (
	ownPrefix = "Claimonce-"
	// maxAttributes: https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/quotas-messages.html
	maxAttributes = 10
	maxDetail     = 500
	sentLayout    = "2006-01-02T15:04:05.000Z07:00"
)

var errNoRoom = errors.New("the reason does not fit beside the message's attributes")

func hasOwnPrefix(name string) bool {
	return len(name) >= len(ownPrefix) && strings.EqualFold(name[:len(ownPrefix)], ownPrefix)
}

// A sheet holds the data for a dead letter's attributes.
type sheet struct {
	letter   queue.Disposal
	source   string
	sent     time.Time // zero if unknown
	original map[string]types.MessageAttributeValue
}

// attributes returns the message's attributes and ours in at most room bytes.
// If room is short, it drops those that a record or log can replace.
// It always keeps the reason, the identity, and the time of sending, which gives a redriven message its age.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/sqs-message-metadata.html
func (s sheet) attributes(room int) (map[string]types.MessageAttributeValue, error) {
	own := s.own()
	// Drop this rather than fold everything; the record has it too.
	if n := len(s.original) + len(own); n == maxAttributes+1 {
		delete(own, attributeHistory)
	}
	for _, drop := range [][]string{nil, {attributeHistory}, {attributeDetail}, {attributeSource, attributeAttempts}} {
		for _, name := range drop {
			delete(own, name)
		}
		if all, err := s.with(own); err == nil && sizeOf(all) <= room {
			return all, nil
		}
	}
	return nil, errNoRoom
}

func (s sheet) own() map[string]string {
	d := s.letter
	own := map[string]string{
		attributeReason: d.Reason, attributeDetail: clean(d.Detail), attributeIdentity: d.Identity,
		attributeSource: s.source, attributeHistory: history(d),
	}
	if d.Attempts > 0 {
		own[attributeAttempts] = strconv.Itoa(d.Attempts)
	}
	if !s.sent.IsZero() {
		own[attributeSent] = s.sent.UTC().Format(sentLayout)
	}
	maps.DeleteFunc(own, func(_, v string) bool { return v == "" }) // SQS refuses empty values
	return own
}

// with adds our attributes to the message's, folded into one if necessary. It never replaces an unreadable one.
func (s sheet) with(own map[string]string) (map[string]types.MessageAttributeValue, error) {
	all := map[string]types.MessageAttributeValue{}
	maps.Copy(all, s.original)
	if _, unread := all[attributeSent]; unread || len(all)+len(own) > maxAttributes {
		if _, unread := all[attributeAll]; unread {
			return nil, errNoRoom
		}
		taken := ""
		if len(all) >= maxAttributes {
			taken = s.leastNeeded()
		}
		text, err := foldIn(own, taken, all[taken])
		if err != nil {
			return nil, err
		}
		delete(all, taken)
		own = map[string]string{attributeAll: text}
	}
	if len(all)+len(own) > maxAttributes {
		return nil, errNoRoom
	}
	for name, v := range own {
		all[name] = types.MessageAttributeValue{DataType: aws.String("String"), StringValue: aws.String(v)}
	}
	return all, nil
}

// leastNeeded picks the attribute to fold in: the smallest. If it can, it spares those that hold the operation's name,
// key, tenant and time, because other programs may read them.
// It never picks one of ours, which is among the originals only if it is unreadable.
func (s sheet) leastNeeded() string {
	id := letterid.Parse(s.letter.Identity)
	need := func(name string) int {
		value := aws.ToString(s.original[name].StringValue)
		at, err := time.Parse(time.RFC3339, value)
		switch {
		case strings.EqualFold(name, queue.DefaultKeyAttribute), strings.EqualFold(name, queue.DefaultTenantAttribute),
			strings.EqualFold(name, queue.DefaultOperationAttribute):
			return 2
		case value != "" && (value == id.ID || value == id.Tenant), err == nil && at.Equal(id.CreatedAt):
			return 1
		}
		return 0
	}
	names := slices.DeleteFunc(slices.Collect(maps.Keys(s.original)), hasOwnPrefix)
	if len(names) == 0 {
		return ""
	}
	return slices.MinFunc(names, func(a, b string) int {
		return cmp.Or(need(a)-need(b), bytesOf(a, s.original[a])-bytesOf(b, s.original[b]), strings.Compare(a, b))
	})
}

func sizeOf(attrs map[string]types.MessageAttributeValue) (n int) {
	for name, a := range attrs {
		n += bytesOf(name, a)
	}
	return n
}

func bytesOf(name string, a types.MessageAttributeValue) int {
	return len(name) + len(aws.ToString(a.DataType)) + len(aws.ToString(a.StringValue)) + len(a.BinaryValue)
}

// clean limits a text to the characters that SQS accepts, and truncates it.
func clean(s string) string {
	s = strings.Map(func(r rune) rune {
		if r < 0x20 && r != '\t' && r != '\n' && r != '\r' || r == utf8.RuneError || r == 0xFFFE || r == 0xFFFF {
			return '?'
		}
		return r
	}, s)
	if len(s) <= maxDetail {
		return s
	}
	cut := maxDetail
	for !utf8.RuneStart(s[cut]) {
		cut--
	}
	return s[:cut]
}

// history returns the value of attributeHistory. Attributes are scarce, so a history without a state gets none.
func history(d queue.Disposal) string {
	var h struct{ State string }
	if json.Unmarshal([]byte(d.History), &h) != nil || h.State == "" || !textOK(d.History) {
		return ""
	}
	return d.History
}

// memberTaken is the member of attributeAll that holds a folded attribute.
// It has the format that SNS uses: {"name": {"Type": "…", "Value": "…"}}, with binary values in base64.
const memberTaken = "Attributes"

// past is what a message was before it became a dead letter.
type past struct {
	original map[string]types.MessageAttributeValue
	taken    string // name of the folded attribute
	reason   string // the dead letter's reason, if any
	identity string
	sent     time.Time // zero if unknown
}

// readPast leaves unreadable attributes among the originals, so the message is refused again after a redrive.
// Otherwise it would lose its age and run.
func readPast(attributes map[string]types.MessageAttributeValue) (p past, err error) {
	p.original = attributes
	if !marked(attributes) {
		return p, nil
	}
	p.original = maps.Clone(attributes)
	maps.DeleteFunc(p.original, func(name string, _ types.MessageAttributeValue) bool { return hasOwnPrefix(name) })
	for _, name := range slices.Sorted(maps.Keys(attributes)) {
		err = cmp.Or(err, p.read(name, attributes[name]))
	}
	return p, err
}

// read takes in one attribute. It ignores the case of the name, because gateways change it.
func (p *past) read(name string, v types.MessageAttributeValue) error {
	switch text := aws.ToString(v.StringValue); {
	case strings.EqualFold(name, attributeReason):
		p.reason = text
	case strings.EqualFold(name, attributeIdentity):
		p.identity = text
	case strings.EqualFold(name, attributeSent):
		sent, err := readSent(text)
		if err != nil {
			p.original[attributeSent] = v
			return err
		}
		p.sent = earlier(p.sent, sent)
	case strings.EqualFold(name, attributeAll):
		if err := p.unfold(text); err != nil {
			p.original[attributeAll] = v
			return fmt.Errorf("its attribute %s cannot be read: %w", attributeAll, err)
		}
	case strings.EqualFold(name, attributeStub):
		p.original[attributeStub] = v
		return fmt.Errorf("it is a stub; join the bodies in the order of %s to get the message as JSON",
			attributeStub)
	}
	return nil
}

func readSent(stamp string) (time.Time, error) {
	t, err := time.Parse(time.RFC3339, stamp)
	if err != nil || t.IsZero() { // a zero time would mean that the age is unknown
		return time.Time{}, fmt.Errorf("its attribute %s is not a time such as 2026-01-31T12:00:00.000Z", attributeSent)
	}
	return t, nil
}

// marked reports whether a message has any dead-letter attribute. Most have none.
func marked(attributes map[string]types.MessageAttributeValue) bool {
	for name := range attributes {
		if hasOwnPrefix(name) {
			return true
		}
	}
	return false
}

// unfold reverses foldIn, completely or not at all. If there are two times of sending, the earlier one counts.
func (p *past) unfold(text string) error {
	o, err := jsonvalue.ReadObject(text)
	if err != nil {
		return err
	}
	if o.Has(attributeSent) {
		stamp, err := o.Text(attributeSent)
		if err != nil {
			return err
		}
		sent, err := readSent(stamp)
		if err != nil {
			return err
		}
		p.sent = earlier(p.sent, sent)
	}
	if o.Has(attributeReason) && p.reason == "" {
		if p.reason, err = o.Text(attributeReason); err != nil {
			return err
		}
	}
	if o.Has(attributeIdentity) && p.identity == "" {
		if p.identity, err = o.Text(attributeIdentity); err != nil {
			return err
		}
	}
	if !o.Has(memberTaken) {
		return nil
	}
	raw, err := o.One(memberTaken)
	if err != nil {
		return err
	}
	return p.putBack(raw)
}

func (p *past) putBack(raw json.RawMessage) error {
	list, err := jsonvalue.ReadObject(string(raw))
	if err != nil || len(list) != 1 {
		return errors.New("its " + memberTaken + " are not one attribute")
	}
	name := list[0].Name
	v, err := readValue(list[0].Value)
	if err != nil {
		return err
	}
	if hasOwnPrefix(name) { // we never fold our own, and a forged timestamp would hide the real one
		return errors.New("the attribute in it is a dead letter's own")
	}
	if have, ok := p.original[name]; ok && !sameValue(have, v) {
		return errors.New("the attribute in it stands beside it too, with another value")
	}
	p.original[name], p.taken = v, name
	return nil
}

func readValue(raw json.RawMessage) (v types.MessageAttributeValue, err error) {
	fields, err := jsonvalue.ReadObject(string(raw))
	if err != nil {
		return v, err
	}
	kind, err := fields.Text("Type")
	if err != nil {
		return v, err
	}
	value, err := fields.Text("Value")
	if err != nil {
		return v, err
	}
	v.DataType = &kind
	if !isBinary(kind) {
		v.StringValue = &value
		return v, nil
	}
	if v.BinaryValue, err = base64.StdEncoding.Strict().DecodeString(value); err != nil {
		return v, errors.New("its binary value is not base64")
	}
	return v, nil
}

func sameValue(a, b types.MessageAttributeValue) bool {
	return aws.ToString(a.DataType) == aws.ToString(b.DataType) &&
		aws.ToString(a.StringValue) == aws.ToString(b.StringValue) &&
		bytes.Equal(a.BinaryValue, b.BinaryValue)
}

// foldIn encodes our attributes as one JSON object. It includes the message's attribute name, unless that is "".
func foldIn(own map[string]string, name string, v types.MessageAttributeValue) (string, error) {
	folded := map[string]any{}
	for n, value := range own {
		folded[n] = value
	}
	if name != "" {
		value := aws.ToString(v.StringValue)
		if isBinary(aws.ToString(v.DataType)) {
			value = base64.StdEncoding.EncodeToString(v.BinaryValue)
		}
		folded[memberTaken] = map[string]any{name: map[string]string{"Type": aws.ToString(v.DataType), "Value": value}}
	}
	return compactJSON(folded)
}
