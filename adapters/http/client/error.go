package client

import (
	"errors"
	"fmt"
	"net/http"
)

// ErrUnknown means that the request may or may not have taken effect. Every [UnknownError] wraps it.
var ErrUnknown = errors.New("client: the outcome is unknown")

// An UnknownError tells how the last attempt ended.
type UnknownError struct {
	// Response is nil if the last attempt got none. Its Body holds at most 1 MiB and needs no closing.
	Response *http.Response
	// Err is the cause: a network error, the end of the context, or the response's status.
	Err error
}

func (e *UnknownError) Error() string {
	return fmt.Sprintf("%v, so keep the key for any retry: %v", ErrUnknown, e.Err)
}

// Unwrap returns [ErrUnknown] and the cause.
func (e *UnknownError) Unwrap() []error { return []error{ErrUnknown, e.Err} }
