package root

import "fmt"

// Exit codes. Scripts depend on them, so their meanings never change.
const (
	exitOK            = 0
	exitFailed        = 1   // a server, file or configuration error
	exitUsage         = 2   // invalid usage; nothing was done
	exitRejected      = 3   // the action was refused, the record changed, or a batch or comparison is incomplete
	exitNotFound      = 4   // nothing is stored under this key or name
	exitDiscrepancies = 5   // the provider's statement does not match the records
	exitInterrupted   = 130 // interrupted; the shell convention for SIGINT
	exitClosedPipe    = 141 // the reader of the output has exited; the shell convention for SIGPIPE
)

const exitCodesHelp = `  0    success, or a preview
  1    a server, file or configuration error
  2    invalid usage; nothing was done
  3    rejected: the record forbids the action or has changed, or a batch or comparison is incomplete;
       also returned if terminate stopped an operation that may still pay
  4    nothing is stored under this key, or no record has this operation, tenant or label
       also returned if discard's selection matches no dead letter
  5    compare found discrepancies
  130  interrupted; Ctrl-C also stops a shell loop around the command, which may have made its change
  141  the output was piped to a program that has exited`

// An exitError is an error that makes the program exit with a specific code.
type exitError struct {
	code int
	error
}

func (e exitError) Unwrap() error { return e.error }

func usageErrorf(format string, args ...any) error {
	return exitError{exitUsage, fmt.Errorf(format, args...)}
}

func rejectedErrorf(format string, args ...any) error {
	return exitError{exitRejected, fmt.Errorf(format, args...)}
}
