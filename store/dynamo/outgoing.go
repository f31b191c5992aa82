package dynamo

import (
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/store"
)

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

// outMembers lists the members that this release knows.
var outMembers = map[string]bool{ //nolint:gochecknoglobals // never written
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
		in.onlyKnown("message", outMembers)
		messages = append(messages, store.Outgoing{
			To: in.text(outTo), Operation: in.text(outOperation), Key: in.text(outKey), Group: in.text(outGroup),
			Attributes: in.pairs(outAttributes), Body: in.bytes(outBody),
			ID: in.text(outID), Encoding: in.text(outEncoding),
			Size: int(in.number(outSize)), CreatedAt: in.millis(outCreatedAt), Accepted: in.flag(outAccepted),
		})
		if d.under(name, in) {
			return nil
		}
	}
	return messages
}
