package dlqmeta

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/claimonce/claimonce/internal/stdext/optionaltime"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// A source dead-letters a message by sending a copy, with attributes that say why. This file writes those attributes,
// and reads them back when the copy is delivered, as after a redrive.

// An Attribute is one of the attributes that a source adds to the copy of a message.
type Attribute struct{ Name, Value string }

// maxDetailBytes is the maximum size of a dead letter's detail.
// An error's text can be as long as the payload that it quotes.
const maxDetailBytes = 500

// AttributesFor returns the attributes that say why a message was copied, always in the same order.
// It leaves out empty ones, because SQS rejects them.
func AttributesFor(settlement queue.Settlement) []Attribute {
	attempts := ""
	if settlement.Attempts > 0 {
		attempts = strconv.Itoa(settlement.Attempts)
	}
	all := []Attribute{
		{deadletter.AttributeReason, settlement.Reason},
		{deadletter.AttributeDetail, Truncate(settlement.Detail, maxDetailBytes)},
		{deadletter.AttributeIdentity, settlement.Identity},
		{deadletter.AttributeAttempts, attempts},
		{deadletter.AttributeHistory, settlement.History},
	}
	return slices.DeleteFunc(all, func(a Attribute) bool { return a.Value == "" })
}

// Truncate returns at most size bytes of text. It cuts between two characters.
func Truncate(text string, size int) string {
	if len(text) <= size {
		return text
	}
	for size > 0 && !utf8.RuneStart(text[size]) {
		size--
	}
	return text[:size]
}

// EarlierCopyAttributes are the attributes of an earlier copy that matter when the message is delivered again.
type EarlierCopyAttributes struct {
	Reason   string
	Identity string    // names the operation, tenant and key: see [deadletter.AttributeIdentity]
	SentAt   time.Time // when the message was first sent; zero if unknown
}

// ParseAttribute takes in one attribute, and ignores it if it is none of these. Of several times, the earliest counts.
//
// An error means that the message's age is unknown. It must not run then, because its record may have expired.
// The caller keeps the attribute on every copy, so that the copy is rejected too.
func (a *EarlierCopyAttributes) ParseAttribute(name, value string) error {
	switch {
	case EqualAttributeName(name, deadletter.AttributeReason):
		a.Reason = value
	case EqualAttributeName(name, deadletter.AttributeIdentity):
		a.Identity = value
	case EqualAttributeName(name, deadletter.AttributeSentAt):
		sent, err := ParseTime(deadletter.AttributeSentAt, value)
		if err != nil {
			return err
		}
		// Any producer can set this attribute. A later time could get an old message past the age check.
		a.SentAt = optionaltime.Earliest(a.SentAt, sent)
	}
	return nil
}

// EqualAttributeName compares a name with one of ours. It ignores ASCII case, because gateways change it.
func EqualAttributeName(name, ours string) bool {
	// Other characters that fold to ASCII, such as the Kelvin sign, take more bytes. So the lengths rule them out.
	return len(name) == len(ours) && strings.EqualFold(name, ours)
}

// IsReservedAttribute reports whether a name begins with [deadletter.AttributePrefix], in any ASCII case.
func IsReservedAttribute(name string) bool {
	const prefix = deadletter.AttributePrefix
	return len(name) >= len(prefix) && EqualAttributeName(name[:len(prefix)], prefix)
}

const timeLayout = "2006-01-02T15:04:05.000Z07:00"

// FormatTime writes a time as all our attributes hold it: in UTC, with milliseconds.
func FormatTime(t time.Time) string { return t.UTC().Format(timeLayout) }

// ParseTime reads the time in the attribute name. It rejects the zero time, which would mean that the time is unknown.
func ParseTime(name, value string) (time.Time, error) {
	t, err := time.Parse(time.RFC3339, value)
	if err != nil || t.IsZero() {
		return time.Time{}, fmt.Errorf("its attribute %s is not a time such as 2026-01-31T12:00:00.000Z", name)
	}
	return t, nil
}

// ErrRedriveRejected means that the broker has rejected the copy of one dead letter, as for its size.
// Other dead letters can still be sent.
var ErrRedriveRejected = errors.New("the broker rejects this message")
