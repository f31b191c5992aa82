package workerdemo

import (
	"fmt"
	"io"
	"os"
	"sync"
)

// progressLinesInPipe is the maximum number of progress lines written to a pipe or file, where a line cannot be
// overwritten.
const progressLinesInPipe = 4

// A display writes text to standard output and progress updates to standard error. On a terminal, progress is shown on
// a single line below the text. It is safe for concurrent use.
type display struct {
	text, progress io.Writer
	terminal       bool
	total          int

	mu           sync.Mutex
	currentLine  string // progress line currently shown on the terminal
	linesPrinted int    // number of progress lines written to a pipe or file
}

func newDisplay(o options, stdout, stderr io.Writer, total int) *display {
	if o.json {
		stdout = io.Discard
	}
	if o.json || o.log {
		stderr = io.Discard
	}
	return &display{text: stdout, progress: stderr, terminal: isTerminal(stderr), total: total}
}

func isTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	return err == nil && info.Mode()&os.ModeCharDevice != 0
}

// printf writes whole lines of text.
func (d *display) printf(format string, args ...any) {
	d.mu.Lock()
	defer d.mu.Unlock()
	line := d.currentLine
	d.replaceLineLocked("")
	fmt.Fprintf(d.text, format, args...)
	d.replaceLineLocked(line)
}

func (d *display) setProgress(finished, unknown int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	line := fmt.Sprintf("          [%d of %d requests done, %d outcomes unknown]", finished, d.total, unknown)
	if d.terminal {
		d.replaceLineLocked(line)
	} else if due := finished * progressLinesInPipe / d.total; due > d.linesPrinted {
		d.linesPrinted = due
		fmt.Fprintln(d.progress, line)
	}
}

func (d *display) endProgress() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.replaceLineLocked("")
}

// replaceLineLocked overwrites the progress line. It erases the old one with spaces, because not all terminals support
// escape codes.
func (d *display) replaceLineLocked(line string) {
	if line != d.currentLine {
		fmt.Fprintf(d.progress, "\r%*s\r%s", len(d.currentLine), "", line)
		d.currentLine = line
	}
}
