package dynamo

import (
	"fmt"
	"maps"
	"slices"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/internal/aws/ddbinspect"
	"github.com/claimonce/claimonce/store"
)

// This file encodes and decodes a [store.Result] as a map inside the record's item. It holds what the handler returned,
// which duplicates get too, and the outbox messages to publish after the operation has completed.

// Members of the attribute result.
const (
	resultAttrStatus      = "status"       // N
	resultAttrContentType = "content_type" // S
	resultAttrOmitted     = "omitted"      // S
	// resultAttrHeaders: L of S: name, value, name, value, … by name; a map could not hold every name.
	resultAttrHeaders        = "headers"
	resultAttrBody           = "body"            // B
	resultAttrReplay         = "replay"          // S
	resultAttrValidUntil     = "valid_until"     // N
	resultAttrOutboxMessages = "outbox_messages" // L of M: see below
	resultAttrEncoding       = "encoding"        // S
	resultAttrSize           = "size"            // N
	resultAttrBlob           = "blob"            // S
	resultAttrBlobDigest     = "blob_digest"     // B
)

// knownResultFields lists the members that this release knows.
var knownResultFields = map[string]bool{ //nolint:gochecknoglobals // never written
	resultAttrStatus: true, resultAttrContentType: true, resultAttrOmitted: true, resultAttrHeaders: true,
	resultAttrBody: true, resultAttrReplay: true, resultAttrValidUntil: true,
	resultAttrOutboxMessages: true, resultAttrEncoding: true, resultAttrSize: true, resultAttrBlob: true,
	resultAttrBlobDigest: true,
}

func encodeResult(res store.Result) item {
	e := itemEncoder{item: item{}}
	e.putNumberIfNonzero(resultAttrStatus, int64(res.Status))
	e.putText(resultAttrContentType, res.ContentType)
	e.putText(resultAttrOmitted, res.Omitted)
	e.putText(resultAttrReplay, string(res.Replay))
	e.putUnixMillis(resultAttrValidUntil, res.ValidUntil)
	e.putText(resultAttrEncoding, res.Encoding)
	e.putNumberIfNonzero(resultAttrSize, int64(res.Size))
	e.putText(resultAttrBlob, res.Blob)
	e.putBytes(resultAttrBlobDigest, res.BlobDigest)
	e.putStringMap(resultAttrHeaders, res.Headers)
	e.putBytes(resultAttrBody, res.Body)
	e.putOutboxMessages(resultAttrOutboxMessages, res.OutboxMessages)
	return e.item
}

// putBytes distinguishes an empty value from nil.
func (e *itemEncoder) putBytes(name string, v []byte) {
	if v != nil {
		e.item[name] = &types.AttributeValueMemberB{Value: v}
	}
}

func (e *itemEncoder) putStringMap(name string, v map[string]string) {
	if v == nil {
		return
	}
	list := make([]types.AttributeValue, 0, 2*len(v))
	for _, key := range slices.Sorted(maps.Keys(v)) {
		list = append(list, stringOrBinaryValue(key), stringOrBinaryValue(v[key]))
	}
	e.item[name] = &types.AttributeValueMemberL{Value: list}
}

// readResult reads the attribute result. It returns nil if there is none.
func (d *itemDecoder) readResult() *store.Result {
	v, ok := d.item[attrResult]
	if !ok {
		return nil
	}
	m, ok := v.(*types.AttributeValueMemberM)
	if !ok {
		d.noteBadAttribute(attrResult, "is no map")
		return nil
	}
	in := &itemDecoder{item: m.Value}
	in.rejectUnknownFields("result", knownResultFields)
	res := &store.Result{
		Status: int(in.readNumber(resultAttrStatus)), ContentType: in.readText(resultAttrContentType),
		Omitted: in.readText(resultAttrOmitted),
		Replay:  store.ReplayMode(in.readText(resultAttrReplay)), ValidUntil: in.readUnixMillis(resultAttrValidUntil),
		Encoding: in.readText(resultAttrEncoding),
		Size:     int(in.readNumber(resultAttrSize)), Blob: in.readText(resultAttrBlob),
		BlobDigest: in.readBytes(resultAttrBlobDigest),
		Headers:    in.readStringMap(resultAttrHeaders), Body: in.readBytes(resultAttrBody),
		OutboxMessages: in.readOutboxMessages(resultAttrOutboxMessages),
	}
	if d.propagateError(attrResult, in) {
		return nil
	}
	return res
}

// rejectUnknownFields fails on a member that a later release has added, such as a body in another form. If this release
// ignored it, a duplicate could get an incomplete result.
func (d *itemDecoder) rejectUnknownFields(what string, members map[string]bool) {
	for name := range d.item {
		if !members[name] {
			d.err = fmt.Errorf("%w: the %s has the member %s", store.ErrNewerSchema, what, name)
			return
		}
	}
}

// propagateError takes over a nested decoder's error, prefixed with the attribute's name.
func (d *itemDecoder) propagateError(name string, in *itemDecoder) (failed bool) {
	if in.err == nil {
		return false
	}
	if e, ok := in.err.(*ddbinspect.CorruptItemError); ok { //nolint:errorlint // noteBadAttribute never wraps it
		d.noteBadAttribute(name+"."+e.Attribute, e.Problem)
	} else if d.err == nil {
		d.err = in.err
	}
	return true
}

func (d *itemDecoder) readStringMap(name string) map[string]string {
	v, ok := d.item[name]
	if !ok {
		return nil
	}
	list, ok := v.(*types.AttributeValueMemberL)
	if !ok || len(list.Value)%2 != 0 {
		d.noteBadAttribute(name, "is not a list of names and values")
		return nil
	}
	pairs := make(map[string]string, len(list.Value)/2)
	for pair := range slices.Chunk(list.Value, 2) {
		key, keyIsText := decodeText(pair[0])
		value, valueIsText := decodeText(pair[1])
		if !keyIsText || !valueIsText {
			d.noteBadAttribute(name, "is not a list of names and values")
		}
		pairs[key] = value
	}
	return pairs
}

// readBytes tells an empty value from a missing one: only the latter is nil.
func (d *itemDecoder) readBytes(name string) []byte {
	v, ok := d.item[name]
	if !ok {
		return nil
	}
	b, ok := v.(*types.AttributeValueMemberB)
	if !ok {
		d.noteBadAttribute(name, "is no binary")
		return nil
	}
	if b.Value == nil {
		return []byte{}
	}
	return b.Value
}

// Members of a message in the result's member outbox_messages.
const (
	outboxAttrTo         = "to"         // S
	outboxAttrOperation  = "operation"  // S
	outboxAttrKey        = "key"        // S
	outboxAttrGroup      = "group"      // S
	outboxAttrAttributes = "attributes" // L of S: name, value, … as the result's headers
	outboxAttrBody       = "body"       // B
	outboxAttrID         = "id"         // S
	outboxAttrEncoding   = "encoding"   // S
	outboxAttrSize       = "size"       // N
	outboxAttrCreatedAt  = "created_at" // N, milliseconds
	outboxAttrAccepted   = "accepted"   // BOOL
)

// knownOutboxFields lists the members that this release knows.
var knownOutboxFields = map[string]bool{ //nolint:gochecknoglobals // never written
	outboxAttrTo: true, outboxAttrOperation: true, outboxAttrKey: true, outboxAttrGroup: true,
	outboxAttrAttributes: true, outboxAttrBody: true,
	outboxAttrID: true, outboxAttrEncoding: true, outboxAttrSize: true, outboxAttrCreatedAt: true,
	outboxAttrAccepted: true,
}

func (e *itemEncoder) putOutboxMessages(name string, messages []store.OutboxMessage) {
	if messages == nil {
		return
	}
	list := make([]types.AttributeValue, 0, len(messages))
	for _, m := range messages {
		one := itemEncoder{item: item{}}
		one.putText(outboxAttrTo, m.To)
		one.putText(outboxAttrOperation, m.Operation)
		one.putText(outboxAttrKey, m.Key)
		one.putText(outboxAttrGroup, m.Group)
		one.putStringMap(outboxAttrAttributes, m.Attributes)
		one.putBytes(outboxAttrBody, m.Body)
		one.putText(outboxAttrID, m.ID)
		one.putText(outboxAttrEncoding, m.Encoding)
		one.putNumberIfNonzero(outboxAttrSize, int64(m.Size))
		one.putUnixMillis(outboxAttrCreatedAt, m.CreatedAt)
		one.putBool(outboxAttrAccepted, m.Accepted)
		list = append(list, &types.AttributeValueMemberM{Value: one.item})
	}
	e.item[name] = &types.AttributeValueMemberL{Value: list}
}

func (d *itemDecoder) readOutboxMessages(name string) []store.OutboxMessage {
	v, ok := d.item[name]
	if !ok {
		return nil
	}
	list, ok := v.(*types.AttributeValueMemberL)
	if !ok {
		d.noteBadAttribute(name, "is no list")
		return nil
	}
	messages := make([]store.OutboxMessage, 0, len(list.Value))
	for _, e := range list.Value {
		m, ok := e.(*types.AttributeValueMemberM)
		if !ok {
			d.noteBadAttribute(name, "holds something other than a map")
			return nil
		}
		in := &itemDecoder{item: m.Value}
		in.rejectUnknownFields("message", knownOutboxFields)
		messages = append(messages, store.OutboxMessage{
			To: in.readText(outboxAttrTo), Operation: in.readText(outboxAttrOperation), Key: in.readText(outboxAttrKey),
			Group:      in.readText(outboxAttrGroup),
			Attributes: in.readStringMap(outboxAttrAttributes), Body: in.readBytes(outboxAttrBody),
			ID: in.readText(outboxAttrID), Encoding: in.readText(outboxAttrEncoding),
			Size: int(in.readNumber(outboxAttrSize)), CreatedAt: in.readUnixMillis(outboxAttrCreatedAt),
			Accepted: in.readBool(outboxAttrAccepted),
		})
		if d.propagateError(name, in) {
			return nil
		}
	}
	return messages
}
