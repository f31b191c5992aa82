package main

import (
	"fmt"
	"strconv"
	"strings"
	"time"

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
	f.text("hash in logs", v.KeyHash)
	f.text("fingerprint", v.Fingerprint)
	f.text("state", v.State)
	f.text("why", v.Reason)
	if (v.Exhausted || v.WasUnknown) && !v.UnderWay {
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
		begun := s.Step + " at " + timestamp(f.now, s.At)
		if s.Undone {
			begun += ", later undone"
		}
		f.line("begun", begun)
		for _, key := range s.Keys {
			f.line("  provider's key", key)
		}
	}
	if v.Attempt < 2 || !v.FirstAttemptAt.Equal(v.ClaimedAt) { // A release resets this time, but not the count.
		f.time("first attempt", v.FirstAttemptAt)
	}
	f.time("last claim", v.ClaimedAt)
	if v.State == store.StateInProgress.String() || v.State == store.StateUnknown.String() {
		f.time("lease until", v.LockedUntil)
	}
}
