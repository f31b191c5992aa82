package console

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/claimonce/claimonce/internal/admin"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
)

// The tones are classes of the style sheet. The empty tone is grey.
const (
	toneInfo = "info"
	toneGood = "good"
	toneWarn = "warn"
	toneBad  = "bad"
	toneRedo = "redo"
)

// A label pairs a colour with words, so that colour never stands alone.
type label struct{ Text, Tone string }

func stateLabel(s store.State) label {
	return label{sentence(admin.StateName(s)), map[store.State]string{
		store.StateInProgress: toneInfo, store.StateRetryable: toneRedo, store.StateCompleted: toneGood,
		store.StateFailed: toneBad, store.StateUnknown: toneWarn, store.StateTerminated: "", store.StateAbsent: "",
	}[s]}
}

// noteDeclined is the audit trail's name for dedupe.NoteLastStepDeclined.
const noteDeclined = "last_step_declined"

// outcomeDeclined stands for a completion with that note, which must not look like a success.
const outcomeDeclined = "declined"

// entryOutcome returns the state after an entry, or outcomeDeclined.
func entryOutcome(e audit.Entry) string {
	if slices.Contains(e.Notes, noteDeclined) {
		return outcomeDeclined
	}
	return e.To
}

// outcomeLabel is stateLabel for a result of [entryOutcome].
func outcomeLabel(outcome string) label {
	if outcome == outcomeDeclined {
		return label{"Declined", toneBad}
	}
	state, _ := store.ParseState(outcome)
	return stateLabel(state)
}

// statusLabel is like stateLabel, but also says why the record waits.
func (c *Console) statusLabel(rec store.Record) label {
	l := label{sentence(c.client.Status(rec)), stateLabel(rec.State).Tone}
	if rec.Role == store.RoleProduce {
		l.Tone = toneInfo
	}
	if admin.LastStepDeclined(rec) {
		l.Tone = toneBad
	}
	if c.client.Advise(rec).Cause.NeedsPerson() {
		l.Tone = toneWarn
	}
	return l
}

func stepLabel(s admin.Step) label {
	tones := map[string]string{"completed": toneGood, "declined": toneBad, "in doubt": toneWarn, "running": toneInfo}
	return label{sentence(s.Status), tones[s.Status]}
}

// verbLabel gives a button the name of the command that does the same.
func verbLabel(verb admin.Verb) string { return sentence(strings.ReplaceAll(string(verb), "-", " ")) }

func hintFor(cause admin.Cause) string {
	switch cause {
	case admin.CauseUnknown, admin.CauseAbandoned:
		return "Open each one, and ask the provider whether it took effect."
	case admin.CauseHalfDone:
		return "A step took effect, and the rest runs at the next delivery. Redrive the message if it is a dead letter."
	case admin.CauseExhausted:
		return "Fix the cause, then redrive it. A duplicate can still run it, so do nothing by hand."
	case admin.CauseRefused:
		return "It is still retried, so do nothing by hand. Fix the cause, or open it to terminate it."
	case admin.CauseUnsent:
		return "Check that a worker or a relay runs, and can reach the destination."
	case admin.CauseRetryable:
		return "Wait for the message, or redrive it if it is a dead letter."
	case admin.CauseAsking, admin.CauseRetrying, admin.CauseNone:
	}
	return "There is nothing to do."
}

func span(d time.Duration) string {
	switch {
	case d < time.Minute:
		return fmt.Sprintf("%d s", max(0, d/time.Second))
	case d < 2*time.Hour:
		return fmt.Sprintf("%d min", d/time.Minute)
	case d < 48*time.Hour:
		return fmt.Sprintf("%d h", d/time.Hour)
	}
	return fmt.Sprintf("%d days", d/(24*time.Hour))
}

// took is like span, but exact enough for an attempt.
func took(d time.Duration) string {
	switch {
	case d < time.Second:
		return fmt.Sprintf("%d ms", max(1, d.Milliseconds()))
	case d < 2*time.Minute:
		return fmt.Sprintf("%.1f s", d.Seconds())
	}
	return span(d)
}

func ago(t time.Time) string {
	if left := time.Until(t); left > time.Second {
		return "in " + span(left)
	}
	return span(time.Since(t)) + " ago"
}

// number groups digits. A negative count means that nobody can tell.
func number[N int | int64](n N) string {
	switch {
	case n < 0:
		return "?"
	case n < 1000:
		return strconv.Itoa(int(n))
	}
	return fmt.Sprintf("%s,%03d", number(n/1000), n%1000)
}

func counted(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return number(n) + " " + noun
}

// sentence capitalises the console's own words. Errors and codes keep their spelling, so that people can search logs.
func sentence(text string) string {
	if text == "" || text[0] < 'a' || text[0] > 'z' {
		return text
	}
	return strings.ToUpper(text[:1]) + text[1:]
}

var keyPart = regexp.MustCompile(`[^/@]+[/@]?|[/@]`)

// keyParts cuts a key where a narrow screen may wrap it.
func keyParts(id string) []string { return keyPart.FindAllString(id, -1) }

// spelled turns a code such as attempts_exhausted into words.
func spelled(code string) string { return sentence(strings.ReplaceAll(code, "_", " ")) }
