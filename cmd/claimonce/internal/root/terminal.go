package root

import (
	"encoding/json"
	"fmt"
	"log/slog"
)

// logger returns a logger that writes warnings and errors to stderr.
func (a *app) logger() *slog.Logger {
	return slog.New(slog.NewTextHandler(a.stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
}

func (a *app) warn(err error) { fmt.Fprintln(a.stderr, "claimonce:", err) }

// printJSON writes one line of JSON.
func (a *app) printJSON(v any) error { return json.NewEncoder(a.stdout).Encode(v) }

// printJSONLines writes one line of JSON per item.
func printJSONLines[T, V any](a *app, items []T, view func(T) V) error {
	for _, item := range items {
		if err := a.printJSON(view(item)); err != nil {
			return err
		}
	}
	return nil
}
