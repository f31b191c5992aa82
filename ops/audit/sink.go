package audit

import (
	"context"
	"errors"
)

// ErrRefused marks a sink error that no retry can fix, for example because an entry is too large. When a sink's error
// wraps it, the trail appends the entries one by one. Each entry that is still refused is replaced by an [EventDropped]
// entry that keeps only its ID and time.
var ErrRefused = errors.New("the entries can never be appended")

// A Sink keeps entries. A trail calls it from one goroutine at a time, in order.
type Sink interface {
	// Append stores all entries durably and in order, or returns an error. Unless the error wraps [ErrRefused], the
	// trail retries the same entries, so some may be stored twice under one ID. The error is logged and must not quote
	// entries. Append must return promptly when ctx ends, and must not change entries or keep the slice.
	Append(ctx context.Context, entries []Entry) error
}
