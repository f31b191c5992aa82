package termtext

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/shellword"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
)

// Key formats key for use in a sentence.
func Key(key dedupe.Key) string {
	text := "operation " + shellword.Quote(key.Operation) + ", key " + shellword.Quote(key.ID)
	if key.Tenant == "" {
		return text
	}
	return "tenant " + shellword.Quote(key.Tenant) + ", " + text
}

// KeyCells returns a table's TENANT, OPERATION and KEY cells, quoted so that each can be pasted into a command.
func KeyCells(key dedupe.Key) (tenant, operation, id string) {
	cell := func(text string) string {
		switch text {
		case "":
			return "-"
		case "-":
			return `"-"`
		}
		return shellword.Quote(text)
	}
	return cell(key.Tenant), cell(key.Operation), cell(key.ID)
}

// WithCompletedSteps appends the completed steps, if any, to the state of an operation that has not completed.
func WithCompletedSteps(state string, rec store.Record) string {
	if steps := triage.CompletedSteps(rec); steps != "" {
		return state + " (completed steps: " + steps + ")"
	}
	return state
}

// AuditEntry formats e as one line. The "worker:" label comes before all free-form fields, because a worker can
// write anything into them and could otherwise make its entry look like an operator's.
func AuditEntry(e audit.Entry) string {
	fields := []string{e.Time.UTC().Format(time.DateTime)}
	switch {
	case e.Operator == "":
		fields = append(fields, "worker:")
	case e.IsUnverified():
		fields = append(fields, "unverified:")
	}
	fields = append(fields, e.Tenant, e.Operation, e.KeyHash, e.Event)
	if e.Event == audit.EventDropped {
		fields = append(fields, fmt.Sprintf("%d entries are missing here", e.Dropped))
	}
	if e.From != e.To {
		fields = append(fields, e.From+" → "+e.To)
	}
	if e.Operator != "" && e.Outcome == triage.OutcomeIntended {
		fields = append(fields, triage.OutcomeIntended)
	}
	if e.Operator != "" && e.Resolution != "" {
		fields = append(fields, "step "+e.Step+": "+e.Resolution, e.ProviderID)
	}
	fields = append(fields, e.Incidents...)
	if e.Operator != "" {
		fields = append(fields, e.Caller, "by "+e.Operator+":", e.Reason)
	}
	if e.Error != "" {
		fields = append(fields, "ERROR "+e.Error)
	}
	return Sanitize(strings.Join(slices.DeleteFunc(fields, func(f string) bool { return f == "" }), "  "))
}
