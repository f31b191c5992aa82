package edgetest

import (
	"context"
	"fmt"
	"net/http"

	edge "github.com/claimonce/claimonce/adapters/http"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
)

// Steps make a handler: see [Rig.Once].
type Steps = []http.HandlerFunc

// These handlers run the step "charge", and ignore how it ends.
var (
	Charge     = InStep("charge", nil)
	LoseAnswer = InStep("charge", ErrDown)
	Decline    = InStep("charge", dedupe.Permanent(ErrDown))
)

// InStep runs a dedupe.Step that ends with err.
func InStep(name string, err error) http.HandlerFunc {
	return func(_ http.ResponseWriter, r *http.Request) {
		_, _ = dedupe.Step(r.Context(), edge.Operation(r), name, func(context.Context, string) (string, error) {
			return "ch_1", err
		})
	}
}

// Enqueue adds an outgoing message.
func Enqueue(_ http.ResponseWriter, r *http.Request) {
	if err := outbox.Send(r.Context(), edge.Operation(r), dedupe.Outgoing{To: "charges"}); err != nil {
		panic(err)
	}
}

// Crash panics.
func Crash(http.ResponseWriter, *http.Request) { panic(ErrDown) }

// Flush flushes the response.
func Flush(w http.ResponseWriter, _ *http.Request) { w.(http.Flusher).Flush() }

// Set sets a response header.
func Set(name, value string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { w.Header().Set(name, value) }
}

// Events makes the response a stream, which a flush sends at once.
var Events = Set("Content-Type", "text/event-stream")

// Say writes a response.
func Say(status int, body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		fmt.Fprint(w, body)
	}
}
