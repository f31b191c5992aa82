package store

import "context"

// A Sender passes a record's [Outgoing] messages to a broker. The SQS and Kafka adapters each have one.
// It must be safe for concurrent use.
//
// Its errors may quote a payload, so logs and callers see only their type. To show more, return an error that
// implements slog.LogValuer, as the SQS and Kafka senders do. errors.Is and errors.As work either way.
//
// If it has a method CheckSetup(context.Context) error, a consumer calls it at its start.
type Sender interface {
	// Check reports what the destination would refuse, without calling it. It sees each message before it is stored,
	// without ID and CreatedAt. A bad message that passes Check stays unsent until an operator acts.
	Check(d Dispatch) error
	// Send returns nil once all messages are accepted durably. After an error, all may be sent again with the same ids.
	Send(ctx context.Context, d Dispatch) error
}

// A Dispatch holds the messages of one operation, in order. A later try holds one message at a time.
type Dispatch struct {
	Key      Key  // of the operation that sends them
	Replayed bool // they may have been sent before
	Messages []Outgoing
}
