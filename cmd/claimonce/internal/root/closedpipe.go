package root

import (
	"context"
	"fmt"
	"io"
)

// Go kills a program that writes to a closed standard output, as in "claimonce dead-letters | head". The dead letters
// that it holds would then stay hidden for 15 minutes. So Main catches SIGPIPE, and the failed write cancels the
// command instead. The signal itself cannot do that, because a broken network connection raises it too.

// A writerFunc is a function that implements [io.Writer].
type writerFunc func(p []byte) (int, error)

// Write implements [io.Writer].
func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// cancelOnWriteError returns a writer that calls cancel if a write to w fails, so that a command makes no change after
// a preview that nobody could read.
func cancelOnWriteError(cancel context.CancelCauseFunc, w io.Writer) io.Writer {
	return writerFunc(func(p []byte) (int, error) {
		n, err := w.Write(p)
		if err != nil {
			cancel(fmt.Errorf("cannot write the output: %w", err))
		}
		return n, err
	})
}
