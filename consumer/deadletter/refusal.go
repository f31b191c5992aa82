package deadletter

import "strings"

// A Refusal says why a message can never run.
type Refusal struct { //nolint:errname // It is a verdict that also serves as an error.
	Reason string // one of the reason codes
	Err    error
}

// Error begins with the reason.
func (r *Refusal) Error() string {
	if text := r.Err.Error(); strings.HasPrefix(text, r.Reason) {
		return text
	}
	return r.Reason + ": " + r.Err.Error()
}

// Unwrap returns Err.
func (r *Refusal) Unwrap() error { return r.Err }
