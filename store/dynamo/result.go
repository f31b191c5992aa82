package dynamo

import (
	"fmt"
	"maps"
	"slices"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/internal/ddbtable"
	"github.com/claimonce/claimonce/store"
)

// Members of the attribute result.
const (
	resStatus      = "status"       // N
	resContentType = "content_type" // S
	resOmitted     = "omitted"      // S
	resHeaders     = "headers"      // L of S: name, value, name, value, … by name; a map could not hold every name
	resBody        = "body"         // B
	resReplay      = "replay"       // S
	resValidUntil  = "valid_until"  // N
	resOutgoing    = "outgoing"     // L of M: see result.go
	resEncoding    = "encoding"     // S
	resSize        = "size"         // N
	resBlob        = "blob"         // S
	resBlobDigest  = "blob_digest"  // B
)

// resultMembers lists the members that this release knows.
var resultMembers = map[string]bool{ //nolint:gochecknoglobals // never written
	resStatus: true, resContentType: true, resOmitted: true, resHeaders: true,
	resBody: true, resReplay: true, resValidUntil: true,
	resOutgoing: true, resEncoding: true, resSize: true, resBlob: true,
	resBlobDigest: true,
}

func encodeResult(res store.Result) item {
	e := encoder{item: item{}}
	e.number(resStatus, int64(res.Status))
	e.text(resContentType, res.ContentType)
	e.text(resOmitted, res.Omitted)
	e.text(resReplay, string(res.Replay))
	e.millis(resValidUntil, res.ValidUntil)
	e.text(resEncoding, res.Encoding)
	e.number(resSize, int64(res.Size))
	e.text(resBlob, res.Blob)
	e.bytes(resBlobDigest, res.BlobDigest)
	e.pairs(resHeaders, res.Headers)
	e.bytes(resBody, res.Body)
	e.outgoing(resOutgoing, res.Outgoing)
	return e.item
}

// bytes distinguishes an empty value from nil.
func (e *encoder) bytes(name string, v []byte) {
	if v != nil {
		e.item[name] = &types.AttributeValueMemberB{Value: v}
	}
}

func (e *encoder) pairs(name string, v map[string]string) {
	if v == nil {
		return
	}
	list := make([]types.AttributeValue, 0, 2*len(v))
	for _, key := range slices.Sorted(maps.Keys(v)) {
		list = append(list, textValue(key), textValue(v[key]))
	}
	e.item[name] = &types.AttributeValueMemberL{Value: list}
}

// result reads the attribute result. It returns nil if there is none.
func (d *decoder) result() *store.Result {
	v, ok := d.item[attrResult]
	if !ok {
		return nil
	}
	m, ok := v.(*types.AttributeValueMemberM)
	if !ok {
		d.fail(attrResult, "is no map")
		return nil
	}
	in := &decoder{item: m.Value}
	in.onlyKnown("result", resultMembers)
	res := &store.Result{
		Status: int(in.number(resStatus)), ContentType: in.text(resContentType), Omitted: in.text(resOmitted),
		Replay: store.Replay(in.text(resReplay)), ValidUntil: in.millis(resValidUntil), Encoding: in.text(resEncoding),
		Size: int(in.number(resSize)), Blob: in.text(resBlob), BlobDigest: in.bytes(resBlobDigest),
		Headers: in.pairs(resHeaders), Body: in.bytes(resBody), Outgoing: in.outgoing(resOutgoing),
	}
	if d.adoptError(attrResult, in) {
		return nil
	}
	return res
}

// onlyKnown refuses unknown members. A later release may add one that the result needs, such as a body in another form.
func (d *decoder) onlyKnown(what string, members map[string]bool) {
	for name := range d.item {
		if !members[name] {
			d.err = fmt.Errorf("%w: the %s has the member %s", store.ErrNewerSchema, what, name)
			return
		}
	}
}

// adoptError takes over a nested decoder's error, prefixed with the attribute's name.
func (d *decoder) adoptError(name string, in *decoder) (failed bool) {
	if in.err == nil {
		return false
	}
	if e, ok := in.err.(*ddbtable.ItemError); ok { //nolint:errorlint // made by fail, never wrapped
		d.fail(name+"."+e.Attribute, e.Problem)
	} else if d.err == nil {
		d.err = in.err
	}
	return true
}

func (d *decoder) pairs(name string) map[string]string {
	v, ok := d.item[name]
	if !ok {
		return nil
	}
	list, ok := v.(*types.AttributeValueMemberL)
	if !ok || len(list.Value)%2 != 0 {
		d.fail(name, "is not a list of names and values")
		return nil
	}
	pairs := make(map[string]string, len(list.Value)/2)
	for pair := range slices.Chunk(list.Value, 2) {
		key, keyIsText := textOf(pair[0])
		value, valueIsText := textOf(pair[1])
		if !keyIsText || !valueIsText {
			d.fail(name, "is not a list of names and values")
		}
		pairs[key] = value
	}
	return pairs
}

// bytes tells an empty value from a missing one: only the latter is nil.
func (d *decoder) bytes(name string) []byte {
	v, ok := d.item[name]
	if !ok {
		return nil
	}
	b, ok := v.(*types.AttributeValueMemberB)
	if !ok {
		d.fail(name, "is no binary")
		return nil
	}
	if b.Value == nil {
		return []byte{}
	}
	return b.Value
}

// Members of a message in the result's member outgoing.
const (
	outTo         = "to"         // S
	outOperation  = "operation"  // S
	outKey        = "key"        // S
	outGroup      = "group"      // S
	outAttributes = "attributes" // L of S: name, value, … as the result's headers
	outBody       = "body"       // B
	outID         = "id"         // S
	outEncoding   = "encoding"   // S
	outSize       = "size"       // N
	outCreatedAt  = "created_at" // N, milliseconds
	outAccepted   = "accepted"   // BOOL
)

// messageMembers lists the members that this release knows.
var messageMembers = map[string]bool{ //nolint:gochecknoglobals // never written
	outTo: true, outOperation: true, outKey: true, outGroup: true, outAttributes: true, outBody: true,
	outID: true, outEncoding: true, outSize: true, outCreatedAt: true, outAccepted: true,
}

func (e *encoder) outgoing(name string, messages []store.Outgoing) {
	if messages == nil {
		return
	}
	list := make([]types.AttributeValue, 0, len(messages))
	for _, m := range messages {
		one := encoder{item: item{}}
		one.text(outTo, m.To)
		one.text(outOperation, m.Operation)
		one.text(outKey, m.Key)
		one.text(outGroup, m.Group)
		one.pairs(outAttributes, m.Attributes)
		one.bytes(outBody, m.Body)
		one.text(outID, m.ID)
		one.text(outEncoding, m.Encoding)
		one.number(outSize, int64(m.Size))
		one.millis(outCreatedAt, m.CreatedAt)
		one.flag(outAccepted, m.Accepted)
		list = append(list, &types.AttributeValueMemberM{Value: one.item})
	}
	e.item[name] = &types.AttributeValueMemberL{Value: list}
}

func (d *decoder) outgoing(name string) []store.Outgoing {
	v, ok := d.item[name]
	if !ok {
		return nil
	}
	list, ok := v.(*types.AttributeValueMemberL)
	if !ok {
		d.fail(name, "is no list")
		return nil
	}
	messages := make([]store.Outgoing, 0, len(list.Value))
	for _, e := range list.Value {
		m, ok := e.(*types.AttributeValueMemberM)
		if !ok {
			d.fail(name, "holds something other than a map")
			return nil
		}
		in := &decoder{item: m.Value}
		in.onlyKnown("message", messageMembers)
		messages = append(messages, store.Outgoing{
			To: in.text(outTo), Operation: in.text(outOperation), Key: in.text(outKey), Group: in.text(outGroup),
			Attributes: in.pairs(outAttributes), Body: in.bytes(outBody),
			ID: in.text(outID), Encoding: in.text(outEncoding),
			Size: int(in.number(outSize)), CreatedAt: in.millis(outCreatedAt), Accepted: in.flag(outAccepted),
		})
		if d.adoptError(name, in) {
			return nil
		}
	}
	return messages
}
