package dynamo

import (
	"cmp"
	"fmt"
	"strconv"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/internal/ddbtable"
	"github.com/claimonce/claimonce/store"
)

// A decoder reads the attributes of one item. A missing attribute gives a zero value. The decoder keeps its first
// error, so callers read all attributes and check once.
type decoder struct {
	item item
	err  error
}

func (d *decoder) fail(name, problem string) {
	if d.err == nil {
		d.err = &ddbtable.ItemError{Attribute: name, Problem: problem}
	}
}

func (d *decoder) text(name string) string {
	v, ok := d.item[name]
	if !ok {
		return ""
	}
	s, ok := textOf(v)
	if !ok {
		d.fail(name, "is no text")
	}
	return s
}

// textOf is the inverse of textValue.
func textOf(v types.AttributeValue) (s string, ok bool) {
	switch v := v.(type) {
	case *types.AttributeValueMemberS:
		return v.Value, true
	case *types.AttributeValueMemberB:
		return string(v.Value), true
	}
	return "", false
}

// number avoids floats, because fences and millisecond times must round-trip exactly.
func (d *decoder) number(name string) int64 {
	v, ok := d.item[name]
	if !ok {
		return 0
	}
	n, ok := v.(*types.AttributeValueMemberN)
	if !ok {
		d.fail(name, "is no number")
		return 0
	}
	i, err := strconv.ParseInt(n.Value, 10, 64)
	if err != nil {
		d.fail(name, "is no whole number")
	}
	return i
}

func (d *decoder) flag(name string) bool {
	v, ok := d.item[name]
	if !ok {
		return false
	}
	b, ok := v.(*types.AttributeValueMemberBOOL)
	if !ok {
		d.fail(name, "is no boolean")
		return false
	}
	return b.Value
}

func (d *decoder) millis(name string) time.Time {
	if _, ok := d.item[name]; !ok {
		return time.Time{}
	}
	return time.UnixMilli(d.number(name)).UTC()
}

func (d *decoder) expiry() time.Time {
	if _, ok := d.item[attrExpiresAt]; !ok {
		return time.Time{}
	}
	n := d.number(attrExpiresAt)
	if n <= 0 || n >= latestExpiry {
		d.fail(attrExpiresAt, "is not a time in whole seconds since 1970 (13 digits would be milliseconds)")
		return time.Time{}
	}
	return time.Unix(n, 0).UTC()
}

// decode turns an item into a record. The schema is checked first, because nothing else in an item of a newer schema
// can be interpreted.
func decode(key store.Key, it item) (store.Record, error) {
	d := &decoder{item: it}
	schema := int(d.number(attrSchema))
	switch {
	case d.err != nil:
		return store.Record{}, d.err
	case schema > store.SchemaVersion:
		return store.Record{}, fmt.Errorf("%w: it has schema %d, this program knows %d",
			store.ErrNewerSchema, schema, store.SchemaVersion)
	}
	if _, ok := it[attrSchema]; !ok {
		d.fail(attrSchema, "is missing: it was not written by this library")
	}
	stored := store.Key{Tenant: d.text(attrTenant), Operation: d.text(attrOperation), ID: d.text(attrKey)}
	if stored != key {
		d.fail(attrKey, "does not fit the item's id")
	}
	rec := d.record(schema, key)
	if d.err != nil {
		return store.Record{}, d.err
	}
	return rec, nil
}

func (d *decoder) record(schema int, key store.Key) store.Record {
	return store.Record{
		Schema:         schema,
		Key:            key,
		Fingerprint:    d.text(attrFingerprint),
		State:          d.state(),
		Mode:           d.mode(),
		Transactional:  d.flag(attrTransactional),
		Revision:       d.text(attrRevision),
		Owner:          d.text(attrOwner),
		Fence:          d.number(attrFence),
		Attempt:        int(d.number(attrAttempt)),
		Role:           store.Role(d.text(attrRole)),
		Trace:          d.text(attrTrace),
		Generation:     int(d.number(attrGeneration)),
		KeyEpoch:       int(d.number(attrKeyEpoch)),
		ExhaustedBy:    d.text(attrExhaustedBy),
		RedirectedTo:   d.text(attrRedirectedTo),
		Handler:        store.HandlerKind(d.text(attrHandler)),
		Source:         d.text(attrSource),
		ReplyEpoch:     int(d.number(attrReplyEpoch)),
		Marks:          d.marks(),
		Labels:         d.pairs(attrLabels),
		Reason:         d.text(attrReason),
		ImportedBy:     d.text(attrImportedBy),
		LockedUntil:    d.millis(attrLockedUntil),
		OwnerWroteAt:   d.millis(attrOwnerWroteAt),
		TakenBy:        d.text(attrTakenBy),
		TakenUntil:     d.millis(attrTakenUntil),
		Questions:      int(d.number(attrQuestions)),
		Outgoing:       int(d.number(attrOutgoing)),
		DispatchedAt:   d.millis(attrDispatchedAt),
		Window:         time.Duration(d.number(attrWindow)) * time.Millisecond,
		MayHaveEffect:  d.flag(attrMayHaveEffect),
		NeedsAttention: d.attention(),
		AttentionAt:    d.millis(attrAttentionAt),
		FirstAttemptAt: d.millis(attrFirstAttempt),
		RefusedSince:   d.millis(attrRefusedSince),
		KeyExpiresAt:   d.millis(attrKeyExpiresAt),
		CreatedAt:      d.millis(attrCreatedAt),
		ClaimedAt:      d.millis(attrClaimedAt),
		EndedAt:        d.millis(attrEndedAt),
		ExpiresAt:      d.expiry(),
		Result:         d.result(),
	}
}

func (d *decoder) state() store.State {
	st, ok := store.ParseState(d.text(attrState))
	if !ok || st == store.StateAbsent {
		d.fail(attrState, "is not a known state")
	}
	return st
}

func (d *decoder) mode() store.Mode {
	s := d.text(attrMode)
	if s == "" {
		return 0
	}
	m, ok := store.ParseMode(s)
	if !ok {
		d.fail(attrMode, "is not a known recovery")
	}
	return m
}

func (d *decoder) attention() store.Attention {
	n := d.number(attrNeedsAttention)
	const allBits = 0xff // of a store.Attention
	if n != n&allBits {
		d.fail(attrNeedsAttention, "holds unknown bits")
	}
	return store.Attention(n & allBits)
}

func (d *decoder) marks() []store.Mark {
	v, ok := d.item[attrMarks]
	if !ok {
		return nil
	}
	list, ok := v.(*types.AttributeValueMemberL)
	if !ok {
		d.fail(attrMarks, "is no list")
		return nil
	}
	marks := make([]store.Mark, 0, len(list.Value))
	for _, e := range list.Value {
		m, ok := e.(*types.AttributeValueMemberM)
		if !ok {
			d.fail(attrMarks, "holds something other than a map")
			return nil
		}
		mark, ok := decodeMark(m.Value)
		if !ok {
			d.fail(attrMarks, "holds a mark that cannot be read")
		}
		marks = append(marks, mark)
	}
	return marks
}

func decodeMark(it item) (mark store.Mark, ok bool) {
	d := &decoder{item: it}
	state, known := store.ParseStepState(cmp.Or(d.text(markState), store.StepOpen.String()))
	mark = store.Mark{
		Step: d.text(markStep), At: d.millis(markAt), State: state, Text: d.text(markText),
		Epoch: int(d.number(markEpoch)),
	}
	if id := d.text(markID); id != "" {
		known = it[markState] == nil && it[markText] == nil // Otherwise it would say two things.
		mark.State = store.StepFinished
		mark.Text = id
	}
	return mark, known && d.err == nil
}
