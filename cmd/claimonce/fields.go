package main

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/claimonce/claimonce/internal/oncall"
	"github.com/claimonce/claimonce/store"
)

// fields prints the fields of a record that are set, the most useful first.
type fields struct {
	line func(cells ...string)
	now  time.Time
}

func (f fields) text(name, value string) {
	if value != "" {
		f.line(name, value)
	}
}

func (f fields) time(name string, t time.Time) {
	if !t.IsZero() {
		f.line(name, timestamp(f.now, t))
	}
}

func (f fields) record(v view) {
	f.text("operation", v.Operation)
	f.text("role", v.Role)
	f.text("tenant", v.Tenant)
	f.text("key", v.Key)
	f.text("labels", labelsText(v.Labels))
	f.text("hash in logs", v.KeyHash)
	f.text("fingerprint", v.Fingerprint)
	f.text("state", v.status)
	f.time("ended", v.EndedAt)
	f.text("imported by", v.ImportedBy)
	f.text("why", v.Reason)
	f.text("source", v.Source)
	f.time("refused since", v.RefusedSince)
	if (v.Exhausted || v.WasUnknown || v.LongRefused) && !v.UnderWay {
		f.time("waiting since", v.AttentionAt)
	}
	f.attempts(v)
	f.time("reconciler until", v.TakenUntil)
	if v.Outgoing > 0 {
		sent := "not sent yet"
		if !v.DispatchedAt.IsZero() {
			sent = "sent " + timestamp(f.now, v.DispatchedAt)
		}
		f.line("messages", fmt.Sprintf("%d, %s", v.Outgoing, sent))
	}
	if v.Result != nil {
		f.text("result", strings.TrimSpace(string(v.Result.Body)))
		f.text("no result", v.Result.Missing)
	}
	f.time("expires", v.ExpiresAt)
	f.text("id", v.ID)
}

func (f fields) attempts(v view) {
	if v.Attempt > 0 {
		f.line("attempts", strconv.Itoa(v.Attempt))
	}
	for _, s := range v.Steps {
		f.line("step", s.Step+": "+s.status)
		f.time("  begun", s.At)
		f.text("  provider's id", s.ProviderID)
		f.text("  refusal", s.Refusal)
		for _, key := range s.Keys {
			f.line("  provider's key", key)
		}
	}
	if v.ImportedBy == "" { // Nobody has claimed an imported key.
		f.time("first claim", v.CreatedAt)
		f.time("last claim", v.ClaimedAt)
	}
	if v.State == store.StateInProgress.String() || v.State == store.StateUnknown.String() {
		f.time("lease until", v.LockedUntil)
	}
}

// labelsText quotes names and values, so that a value cannot pose as another label.
func labelsText(labels map[string]string) string {
	var pairs []string
	for _, name := range slices.Sorted(maps.Keys(labels)) {
		pairs = append(pairs, shellQuote(name)+"="+shellQuote(labels[name]))
	}
	return strings.Join(pairs, " ")
}

func stepStatus(s oncall.Step) string {
	if s.State == store.StepFinished {
		return s.Status + " with the id " + shellQuote(s.ProviderID)
	}
	return s.Status
}
