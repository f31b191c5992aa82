package triage

import (
	"cmp"
	"fmt"
	"strconv"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// A HistoryLine is one sentence of a record's history. Detail is untrusted text: an error or an operator's reason.
type HistoryLine struct {
	At           time.Time // zero for a line that stands for omitted entries
	Text, Detail string
}

// DescribeHistory puts a record's history into words, oldest first.
func DescribeHistory(entries []store.HistoryEntry) (lines []HistoryLine) {
	for _, e := range entries {
		if e.Omitted > 0 {
			lines = append(lines, HistoryLine{Text: "entries omitted here: " + strconv.Itoa(e.Omitted)})
		}
		lines = append(lines, HistoryLine{At: e.At, Text: describeHistoryEntry(e), Detail: e.Text})
	}
	return lines
}

// String returns the line without its time.
func (l HistoryLine) String() string {
	if l.Detail == "" {
		return l.Text
	}
	return l.Text + ": " + l.Detail
}

func describeHistoryEntry(e store.HistoryEntry) string {
	attempt, subject, inStep := "the attempt of "+formatTime(e.AttemptAt), "the operation", ""
	if e.Step != "" {
		subject = "the step " + e.Step
		inStep = " in " + subject
	}
	tookEffect, finished := subject+" took effect", attempt+" finished the operation"
	switch {
	case e.AttemptAt.IsZero():
	case e.Operator != "": // The operator may also have paid by hand.
		tookEffect += ", after " + attempt
	case e.OrEarlier:
		tookEffect += " in " + attempt + " or an earlier one"
		finished += ", but an earlier one may have had the effect"
	default:
		tookEffect += " in " + attempt
	}
	mayLag, hadToWait := "a lookup did not find "+subject+", but the search may lag, so its ", " had to wait"
	if !e.Until.IsZero() { // An older worker drops the time when it rewrites the record.
		hadToWait += " until " + formatTime(e.Until)
	}
	operator := "the operator " + e.Operator
	return cmp.Or(map[string]string{
		rules.HistoryFailed:      attempt + " failed" + inStep,
		rules.HistoryUnavailable: attempt + " found the provider unavailable",
		rules.HistoryUnknown:     attempt + " failed" + inStep + ", and may have taken effect",
		rules.HistoryBlocked:     attempt + " had its request to a second host blocked" + inStep,
		rules.HistoryCrashed:     attempt + " crashed or stalled" + inStep,
		rules.HistoryNotRetried:  "a retry was refused",
		rules.HistoryExhausted:   "retries stopped until a redrive or a new request",
		rules.HistorySucceeded:   tookEffect,
		rules.HistoryFinished:    finished,

		rules.HistoryFound:        "a lookup found that " + tookEffect,
		rules.HistoryNotFound:     "a lookup did not find " + subject + ", so it could run again",
		rules.HistoryLookupFailed: "the previous lookup gave no answer; the worker's log has the cause",
		rules.HistoryHeld:         "the retry was held, because other calls had failed too and the search may lag",
		rules.HistorySearchMayLag: mayLag + "resend" + hadToWait,
		rules.HistorySameKey:      subject + " could run again with the same downstream key",

		rules.HistoryDeclineWaits:  mayLag + "decline" + hadToWait,
		rules.HistoryDeclineStands: "a lookup did not find " + subject + ", so its decline stood",
		rules.HistoryDeclineFound:  "a lookup found " + subject + " after its decline, so an operator had to decide",

		rules.HistoryResolved:        operator + " recorded that " + tookEffect,
		rules.HistoryRetryAllowed:    operator + " allowed a retry",
		rules.HistoryTerminated:      operator + " terminated the operation",
		rules.HistoryCorrected:       operator + " replaced the result",
		rules.HistoryMessagesDropped: operator + " dropped the unsent messages",
	}[e.Event], fmt.Sprintf("a later release recorded %q", e.Event))
}
