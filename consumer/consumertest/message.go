package consumertest

import (
	"encoding/json"
	"slices"

	"github.com/claimonce/claimonce/queue"
)

// Message makes a message with the key in the attribute Idempotency-Key. Pass "" if the key is elsewhere.
// A body of type string or []byte is sent as it is, and any other as JSON. Attributes come as pairs of name and value:
//
//	consumertest.Message("p-1", Payout{Amount: "12.00"}, "Tenant", "acme")
//	consumertest.Message("", `{"payout_id": "p-1"}`)
//
// It panics if the body cannot be encoded, or if an attribute has no value.
func Message(key string, body any, attributes ...string) queue.Message {
	if len(attributes)%2 != 0 {
		panic("consumertest: pass each attribute as a name and a value")
	}
	m := queue.Message{Body: encode(body)}
	if key != "" {
		attributes = append([]string{queue.DefaultKeyAttribute, key}, attributes...)
	}
	for pair := range slices.Chunk(attributes, 2) {
		m.Attributes = append(m.Attributes, queue.Attribute{Name: pair[0], Value: []byte(pair[1])})
	}
	return m
}

// MessageOfType is [Message] for a consumer with routes. It puts the type in the attribute Operation-Name:
//
//	consumertest.MessageOfType("refund", "order-17", Refund{Amount: "12.00"})
//
// If your RoutingKey looks elsewhere, use [Message] and put the type there.
func MessageOfType(name, key string, body any, attributes ...string) queue.Message {
	return Message(key, body, append([]string{queue.DefaultOperationAttribute, name}, attributes...)...)
}

func encode(body any) []byte {
	switch raw := body.(type) {
	case string:
		return []byte(raw)
	case []byte:
		return raw
	}
	text, err := json.Marshal(body)
	if err != nil {
		panic("consumertest: the body cannot be sent as JSON: " + err.Error())
	}
	return text
}
