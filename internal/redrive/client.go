package redrive

import (
	"time"

	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/triage"
)

// callTimeout is the timeout for each call to a broker.
const callTimeout = 10 * time.Second

// The labels that a [Client] passes to the Progress function of its triage client.
const (
	ProgressDeadLettersRead     = "dead letters read"
	ProgressDeadLettersReleased = "dead letters released"
)

// A Client handles dead letters on behalf of an operator. It is safe for concurrent use as long as its fields are not
// modified.
//
// Invariants:
//   - It never changes a record.
//   - A dead letter is sent or deleted only after an audit entry has identified the operator.
type Client struct {
	Triage    *triage.Client // provides the records, the audit trail and the progress meter
	OmitFlags bool           // omits command-line flags from explanations
}

func (c *Client) engine() *engine.Engine { return engine.FromClient(c.Triage.Dedupe) }

func (c *Client) startProgress(label string, total int64) (advance func(n int), finish func()) {
	if c.Triage.Progress == nil {
		return func(int) {}, func() {}
	}
	return c.Triage.Progress(label, total)
}
