package cli

import (
	"fmt"
	"io"
	"sync"
)

// A screen is standard error on a terminal, where messages share the display with a progress bar. A bar leaves the
// cursor on its own line, so the screen ends that line before each message. The bar's next update then appears below.
//
// It is safe for concurrent use, because a source logs from its own goroutines.
type screen struct {
	mu        sync.Mutex
	dst       io.Writer
	onBarLine bool
}

// Write writes a message, or a part of one.
func (s *screen) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.endBarLineLocked()
	return s.dst.Write(p)
}

// endBarLine moves the cursor to a new line if it is on a bar's.
func (s *screen) endBarLine() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.endBarLineLocked()
}

func (s *screen) endBarLineLocked() {
	if s.onBarLine {
		s.onBarLine = false
		fmt.Fprintln(s.dst)
	}
}

// A barWriter draws a progress bar on a screen. Unlike Terminal.Stderr, it does not escape carriage returns.
type barWriter struct{ screen *screen }

// Write implements [io.Writer].
func (w barWriter) Write(p []byte) (int, error) {
	w.screen.mu.Lock()
	defer w.screen.mu.Unlock()
	w.screen.onBarLine = true
	return w.screen.dst.Write(p)
}
