package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/worker"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/oncall"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
)

// Exit codes. Scripts depend on them, so their meanings never change.
const (
	exitDone    = 0
	exitFailed  = 1   // a server or file failed, or the set-up is wrong
	exitUsage   = 2   // the command was not understood; nothing was done
	exitRefused = 3   // the record forbids it or has changed, or a batch has left some behind
	exitNothing = 4   // nothing is stored under this key
	exitDiffers = 5   // a statement and the records differ
	exitStopped = 130 // interrupted; the shell convention for SIGINT
)

const exitCodes = `  0    success, or a preview
  1    a server or a file failed, or the set-up is wrong
  2    the command was not understood; nothing was done
  3    refused: the record does not allow it or has changed, or a batch has left some behind
  4    nothing is stored under this key
  5    compare has found differences
  130  interrupted`

// An exitError ends the program with its code.
type exitError struct {
	code int
	error
}

func (c exitError) Unwrap() error { return c.error }

func usage(format string, args ...any) error {
	return exitError{exitUsage, fmt.Errorf(format, args...)}
}

func refused(format string, args ...any) error {
	return exitError{exitRefused, fmt.Errorf(format, args...)}
}

// exit prints the error and returns its exit code.
func (a *app) exit(ctx context.Context, err error) int {
	if err == nil {
		return exitDone
	}
	code := exitFailed
	known, hasCode := errors.AsType[exitError](err)
	switch {
	case hasCode:
		code = known.code
	case errors.Is(err, oncall.ErrNotFound):
		code = exitNothing
	case !a.begun, errors.Is(err, operator.ErrIncomplete), errors.Is(err, worker.ErrNoDeadLetters):
		code = exitUsage
	case ctx.Err() != nil:
		code = exitStopped
	case errors.Is(err, dedupe.ErrRefused), errors.Is(err, store.ErrConflict):
		code = exitRefused
	}
	a.warn(err)
	if code == exitUsage {
		fmt.Fprintln(a.err, "For usage, add --help.")
	}
	return code
}
