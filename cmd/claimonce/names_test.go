package main

import (
	"net/url"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/oncall"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// recordNamed builds a record from the words of its name.
func recordNamed(name string, key dedupe.Key) store.Record {
	now := time.Now()
	rec := store.Record{
		Key: key, Schema: store.SchemaVersion, Revision: "r", Fingerprint: "f", Owner: "o", Mode: store.Reconcile,
		CreatedAt: now, ClaimedAt: now, LockedUntil: now.Add(time.Minute), Window: 24 * time.Hour,
	}
	state, cause, _ := strings.Cut(name, ", ")
	rec.State, _ = store.ParseState(strings.ReplaceAll(state, " ", "_"))
	if cause != "" || rec.State == store.StateUnknown {
		rec.NeedsAttention, rec.AttentionAt = store.AttentionUnknown, now
	}
	switch cause {
	case "worker gone":
		rec.ClaimedAt, rec.LockedUntil = now.Add(-2*time.Hour), now.Add(-time.Hour)
	case "running again":
		rec.Attempt, rec.FirstAttemptAt, rec.OwnerWroteAt = 1, now, now
	case "attempts exhausted":
		rec.NeedsAttention = store.AttentionExhausted
	case "refused for hours":
		rec.NeedsAttention, rec.FirstAttemptAt, rec.RefusedSince = store.AttentionRefused, now, now.Add(-5*time.Hour)
	case "half done: redrive it":
		rec.Marks = []store.Mark{{Step: "reserve", State: store.StepFinished, At: now}}
	case "reconciler asking":
		rec.TakenUntil = now.Add(time.Minute)
	case "messages not sent":
		rec.Outgoing = 1
	case "given up":
		rec.Reason, rec.NeedsAttention, rec.AttentionAt = "given_up: the account is locked", 0, time.Time{}
	}
	return rec
}

func TestAStateHasOneNameInTheDocsOnTheCommandLineAndInTheConsole(t *testing.T) {
	glossary, err := os.ReadFile("../../docs/glossary.md")
	consoletest.Must(t, err)
	rows := regexp.MustCompile("(?m)^\\| `(.+)` \\|.*\\| (yes|no) \\|$").FindAllStringSubmatch(string(glossary), -1)
	onCall(t, func(t *testing.T, r *rig) {
		table, err := dynamo.New(dynamodb.NewFromConfig(r.aws()), "claimonce", dynamo.Config{})
		consoletest.Must(t, err)
		desk := oncall.Desk{Desk: &operator.Desk{Ledger: r.ledger(dedupe.Config{})}}
		causes, states := map[oncall.Cause]bool{}, map[store.State]bool{}
		for i, row := range rows {
			name, rec := row[1], recordNamed(row[1], keyOf(strconv.Itoa(i)))
			_, err := table.Swap(t.Context(), rec.Key, store.AbsentAt(time.Now()), rec)
			consoletest.Must(t, err)
			cause, id := desk.Advise(rec).Cause, rec.Key.StoreID()
			causes[cause], states[rec.State] = true, true
			consoletest.Equal(t, name+" needs a person", cause.NeedsPerson(), row[2] == "yes")
			r.wantSays("inspect "+id, "  "+name+"\n")
			r.wantSays("list --state "+rec.State.String(), "  "+name+"  ")
			r.console("", func(b consoletest.Page) {
				element := ">" + strings.ToUpper(name[:1]) + name[1:] + "<"
				b.Get("operation?id=" + url.QueryEscape(id)).Has(element)
				if rec.NeedsAttention != 0 {
					b.Get("").Has(element)
				}
			})
		}
		consoletest.Equal(t, "causes in the glossary", len(causes), int(oncall.CauseNone)+1)
		consoletest.Equal(t, "states in the glossary", len(states), int(store.StateUnknown))
	})
}
