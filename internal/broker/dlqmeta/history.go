package dlqmeta

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// An OperationHistory describes what happened to a dead letter's operation. An operator needs it to decide whether a
// redrive is safe, because some of the handler's steps (its recorded calls to providers) may have taken effect. It
// contains neither the key nor the payload.
type OperationHistory struct {
	// State is the operation's state when the message was moved. It is empty if there is no record, or none was read.
	State rules.State
	// StoredState is the record's state in the store, which determines the advice. It is not included in the dead
	// letter.
	StoredState store.State
	// FirstAttemptAt is when this series of attempts began. It is zero if unknown.
	FirstAttemptAt time.Time
	// UnknownStep names the step that may have taken effect.
	UnknownStep string
	// CompletedSteps is a comma-separated list of the steps that have taken effect, in order, for display to operators.
	// Names that contain a comma or quotation mark are quoted. A long list is truncated and ends with the total count.
	CompletedSteps string
	// MayHaveEffect is true if the operation is running or its outcome is unknown. It is not included in the dead
	// letter.
	MayHaveEffect bool
	// SuccessRejected is true if the handler may have paid outside a step. It is not included in the dead letter.
	SuccessRejected bool
	// RedriveAdvice tells the operator what to do next. Unless a step has completed or a success was rejected, it is
	// the result of [RedriveAdvice] for the dead letter's reason.
	RedriveAdvice string
	// Skipped is true if the handler did not run for this delivery because the record already held a failure.
	Skipped bool
}

// HistoryOf extracts the history from rec. The caller sets RedriveAdvice and Skipped.
func HistoryOf(rec store.Record) OperationHistory {
	h := OperationHistory{StoredState: rec.State, FirstAttemptAt: rec.Retry.FirstAttemptAt}
	if rec.State != store.StateAbsent {
		h.State = rules.StateOf(&rec, time.Now())
	}
	h.MayHaveEffect = rec.State == store.StateInProgress || rec.HasUnknownOutcome()
	h.SuccessRejected = rec.SuccessRejected
	if step, ok := rec.InterruptedStep(); ok {
		h.UnknownStep = step.Name
	}
	if rec.State != store.StateCompleted { // Warn about completed steps only if the operation did not complete.
		h.CompletedSteps = formatCompletedSteps(rec.Steps)
	}
	return h
}

// maxStepListBytes limits the combined size of the names in [OperationHistory].CompletedSteps. A dead letter's detail
// is truncated to [MaxDetailBytes] and must also fit the record's reason and the warning that follows the list.
const maxStepListBytes = 100

func formatCompletedSteps(steps []store.Step) string {
	var names []string
	for _, step := range steps {
		switch {
		case step.State != store.StepCompleted:
		case strings.ContainsAny(step.Name, `,"`):
			names = append(names, strconv.Quote(step.Name))
		default:
			names = append(names, step.Name)
		}
	}
	list := strings.Join(names, ",")
	if len(list) <= maxStepListBytes {
		return list
	}
	return fmt.Sprintf("%s... %d in all", strings.ToValidUTF8(list[:maxStepListBytes], ""), len(names))
}

// String returns the JSON object that is stored with the dead letter, or "" if there is neither a state nor advice.
func (h OperationHistory) String() string {
	if h.State == "" && h.RedriveAdvice == "" {
		return ""
	}
	out := struct {
		State          string `json:"state,omitempty"`
		First          string `json:"first_attempt_at,omitempty"`
		UnknownStep    string `json:"unknown_step,omitempty"`
		CompletedSteps string `json:"finished,omitempty"`
		RedriveAdvice  string `json:"redrive,omitempty"`
		Skipped        bool   `json:"skipped,omitempty"`
	}{Skipped: h.Skipped, UnknownStep: h.UnknownStep, CompletedSteps: h.CompletedSteps, RedriveAdvice: h.RedriveAdvice}
	out.State = string(h.State)
	if !h.FirstAttemptAt.IsZero() {
		out.First = FormatTime(h.FirstAttemptAt)
	}
	text, err := json.Marshal(out)
	if err != nil { // Marshaling strings and bools cannot fail.
		return ""
	}
	return string(text)
}
