package console_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/console"
)

// A streamingTrail has an intent and an outcome for each of 1,200 decisions, and refuses to return them all at once.
type streamingTrail struct{ audit.Reader }

func (streamingTrail) Decisions(context.Context, time.Time) ([]audit.Entry, error) {
	return nil, errors.New("out of memory")
}

func (streamingTrail) EachDecision(_ context.Context, _ time.Time, visit func(audit.Entry) error) (err error) {
	for i := range 1200 {
		e := audit.Entry{Operation: "refund", Event: "resolve", Operator: "ann", Reason: fmt.Sprintf("case %d.", i+1)}
		for _, e.Outcome = range []string{"intended", "applied"} {
			err = errors.Join(err, visit(e))
		}
	}
	return err
}

func TestDecisionsPageKeepsOnlyTheNewestEntriesAndCountsTheRest(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		w.OpenPage("decisions").WantHTML("case 1200.", "case 701.", ">700 older entries").WantAbsent("case 700.")
	}, func(c *console.Config) { c.Client.AuditReader = streamingTrail{c.Client.AuditReader} })
}
