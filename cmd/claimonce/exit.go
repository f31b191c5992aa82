package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/claimonce/claimonce/dedupe"
)

// Exit codes. Scripts depend on them: none is ever given another meaning.
const (
	exitDone    = 0
	exitFailed  = 1   // a server or file failed, or the set-up is wrong
	exitUsage   = 2   // the command was not understood; nothing was done
	exitRefused = 3   // the record forbids it or has changed, or some dead letters were not sent back
	exitNothing = 4   // nothing is stored under this key
	exitStopped = 130 // interrupted, as shells have it
)

const exitCodes = `  0    done, or shown
  1    a server or a file failed, or the set-up is wrong
  2    the command was not understood; nothing was done
  3    refused: the record does not allow it or has changed, or dead letters that were to go back stay
  4    nothing is stored under this key
  130  interrupted`

// A coded error ends the program with its code.
type coded struct {
	code int
	error
}

func (c coded) Unwrap() error { return c.error }

func usage(format string, args ...any) error { return coded{exitUsage, fmt.Errorf(format, args...)} }

func refused(format string, args ...any) error {
	return coded{exitRefused, fmt.Errorf(format, args...)}
}

// exit tells what went wrong, and gives the code for it.
func (a *app) exit(ctx context.Context, err error) int {
	if err == nil {
		return exitDone
	}
	code := exitFailed
	known, isCoded := errors.AsType[coded](err)
	switch {
	case isCoded:
		code = known.code
	case !a.begun:
		code = exitUsage
	case ctx.Err() != nil:
		code = exitStopped
	case errors.Is(err, dedupe.ErrRefused), errors.Is(err, dedupe.ErrConflict):
		code = exitRefused
	}
	fmt.Fprintln(a.err, "claimonce:", err)
	if code == exitUsage {
		fmt.Fprintln(a.err, "claimonce --help, or --help after a command, shows how it is used")
	}
	return code
}
