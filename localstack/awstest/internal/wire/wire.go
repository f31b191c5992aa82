// Package wire defines the calls and errors that awstest's HTTP server exchanges with its emulated AWS services.
package wire

import "context"

// Error is an error response from an emulated service.
type Error struct {
	Status  int            // HTTP status
	Code    string         // sent in the "__type" field
	Message string         // sent in the "message" field
	Fields  map[string]any // added to the error's JSON body
}

// Error returns the error code followed by the message.
func (e *Error) Error() string { return e.Code + ": " + e.Message }

// Service is an emulated AWS service. Call runs the operation op with the given JSON request body and returns a
// response to be marshaled as JSON.
type Service interface {
	Call(ctx context.Context, op string, body []byte) (any, *Error)
}
