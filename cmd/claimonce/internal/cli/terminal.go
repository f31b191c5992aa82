package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"log/slog"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/termtext"
)

// Streams are the program's standard streams.
type Streams struct {
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	Interactive    bool // whether a terminal is available for confirmation prompts
	ProgressBars   bool // whether Stderr is a terminal, on which progress can be drawn
}

// A Terminal is a command's connection to the operator: its input and output, prompts, progress, and the commands that
// it suggests.
//
// Invariant: Stdout and Stderr escape control characters, because keys and errors are untrusted.
type Terminal struct {
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	JSON           bool     // the value of --json
	Args           []string // the command-line arguments, kept for printing suggested commands
	StoreArgs      []string // the flags that a suggested command must repeat to use the same store

	interactive bool
	screen      *screen // the destination of Stderr if that is a terminal, and otherwise nil
}

func newTerminal(s Streams) *Terminal {
	t := &Terminal{Stdin: s.Stdin, interactive: s.Interactive}
	if s.ProgressBars {
		t.screen = &screen{dst: s.Stderr}
		s.Stderr = t.screen
	}
	t.Stdout, t.Stderr = termtext.NewSafeWriter(s.Stdout), termtext.NewSafeWriter(s.Stderr)
	return t
}

// Logger returns a logger that writes warnings and errors to stderr.
func (t *Terminal) Logger() *slog.Logger {
	return slog.New(slog.NewTextHandler(t.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
}

// Warn prints an error to Stderr, after the name of the program.
func (t *Terminal) Warn(err error) { fmt.Fprintln(t.Stderr, "claimonce:", err) }

// PrintJSON writes one line of JSON.
func (t *Terminal) PrintJSON(v any) error { return json.NewEncoder(t.Stdout).Encode(v) }

// PrintJSONLines writes one line of JSON per item.
func PrintJSONLines[T, V any](t *Terminal, items []T, view func(T) V) error {
	for _, item := range items {
		if err := t.PrintJSON(view(item)); err != nil {
			return err
		}
	}
	return nil
}
