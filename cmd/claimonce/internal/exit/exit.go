// Package exit defines the exit codes of the CLI, and the errors that carry them.
package exit

import (
	"errors"
	"fmt"
)

// Exit codes. Scripts depend on them, so their meanings never change.
const (
	OK            = 0
	Failed        = 1   // a server, file or configuration error
	Usage         = 2   // invalid usage; nothing was done
	Rejected      = 3   // the action was refused, the record changed, or a batch or comparison is incomplete
	NotFound      = 4   // nothing is stored under this key or name
	Discrepancies = 5   // the provider's statement does not match the records
	Interrupted   = 130 // interrupted; the shell convention for SIGINT
	ClosedPipe    = 141 // the reader of the output has exited; the shell convention for SIGPIPE
)

// CodesHelp describes the exit codes for --help.
const CodesHelp = `  0    success, or a preview
  1    a server, file or configuration error
  2    invalid usage; nothing was done
  3    rejected: the record forbids the action or has changed, or a batch or comparison is incomplete;
       also returned if terminate stopped an operation that may still pay
  4    nothing is stored under this key, or no record has this operation, tenant or label
       also returned if discard's selection matches no dead letter
  5    compare found discrepancies
  130  interrupted; Ctrl-C also stops a shell loop around the command, which may have made its change
  141  the output was piped to a program that has exited`

// A codedError is an error that makes the program exit with a specific code.
type codedError struct {
	code int
	error
}

// Unwrap returns the cause.
func (e codedError) Unwrap() error { return e.error }

// WithCode returns an error that wraps err and makes the program exit with the given code.
func WithCode(code int, err error) error { return codedError{code, err} }

// CodeOf returns the code that [WithCode] has attached to err or to an error that it wraps.
func CodeOf(err error) (code int, ok bool) {
	e, ok := errors.AsType[codedError](err)
	return e.code, ok
}

// Usagef formats an error with the code [Usage].
func Usagef(format string, args ...any) error {
	return WithCode(Usage, fmt.Errorf(format, args...))
}

// Rejectedf formats an error with the code [Rejected].
func Rejectedf(format string, args ...any) error {
	return WithCode(Rejected, fmt.Errorf(format, args...))
}
