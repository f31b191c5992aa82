package e2e_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	adapter "github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/internal/letterid"
	"github.com/claimonce/claimonce/internal/oncall"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// For each kind of dead letter, the preview matches what a redrive really does.
func TestRedriveForeseesWhatHappens(t *testing.T) {
	inCloud(t, func(t *testing.T, r *rig) {
		r.Config.Recovery, r.Config.Ledger.AttemptBound, r.Config.PendingBound = ledgertest.Marked(), 2, time.Minute
		r.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
			switch op.Key().ID {
			case "declined":
				return "", dedupe.Permanent(errors.New("no such account"))
			case "unknown", "settled":
				return chargeEnds(ctx, op, errPlain)
			case "reused":
				return "done", nil
			}
			return "", errPlain
		}
		want := map[string]struct {
			fate oncall.Fate
			runs int // more
			dead string
		}{
			"exhausted": {oncall.FateRuns, 2, deadletter.Exhausted},
			"declined":  {oncall.FateFailed, 0, deadletter.Failed},
			"unknown":   {oncall.FateRefused, 0, deadletter.Pending}, // It waits for the finder of its source.
			"settled":   {oncall.FateAnswered, 0, ""},
			"reused":    {oncall.FateRefused, 0, deadletter.KeyReuse},
			"garbled":   {oncall.FateRefused, 0, deadletter.MalformedBody},
			"no key":    {oncall.FateRefused, 0, deadletter.MissingKey},
		}
		for id := range want {
			switch id {
			case "garbled":
				r.cloud.keyed(id, `{"amount":`)
			case "no key":
				r.cloud.send(`{"amount":1}`, nil)
			default:
				r.cloud.keyed(id, `{"amount":1}`)
			}
		}
		w := r.Start()
		elapse(time.Minute)
		r.cloud.keyed("reused", `{"amount":2}`)
		elapse(3 * time.Hour)
		w.Stop()
		if _, err := decision.Resolve(t.Context(), w.Ledger(), workertest.Seen(t, w.Ledger(), keyOf("settled")),
			"ann", "paid", store.StateCompleted, nil); err != nil {
			t.Fatal(err)
		}
		if n := len(r.cloud.letters()); n != len(want) {
			t.Fatalf("%d dead letters, want %d", n, len(want))
		}

		next := r.Consumer()
		dead, err := adapter.New(r.cloud.sqs, r.cloud.dead, adapter.Config{})
		if err != nil {
			t.Fatal(err)
		}
		ran := map[string]int{}
		for left := len(want); left > 0; {
			ms, err := dead.Receive(t.Context(), 10)
			if err != nil {
				t.Fatal(err)
			}
			for _, m := range ms {
				left--
				id, ok, _ := m.Attribute(queue.DefaultKeyAttribute)
				if !ok {
					id = "no key"
				}
				d, err := preview(t, next, m)
				if err != nil || d.Fate != want[id].fate || d.Why == "" {
					t.Errorf("%s: got %+v, %v, want the fate %d", id, d, err, want[id].fate)
				}
				ran[id] = r.Ran(id)
				if err := dead.Redrive(t.Context(), m, r.cloud.queue); err != nil {
					t.Fatal(err)
				}
			}
		}
		if err := dead.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		w = r.Start()
		elapse(3 * time.Hour)
		w.Stop()
		still := map[string]bool{}
		for _, m := range r.cloud.letters() {
			id := m.Attributes[queue.DefaultKeyAttribute]
			if id == "" {
				id = "no key"
			}
			still[id] = true
			if got := m.Attributes["Claimonce-Reason"]; got != want[id].dead {
				t.Errorf("%s: dead again for %q, want %q", id, got, want[id].dead)
			}
		}
		for id, c := range want {
			if still[id] != (c.dead != "") || r.Ran(id)-ran[id] != c.runs {
				t.Errorf("%s: dead again %v, %d more runs; want %+v", id, still[id], r.Ran(id)-ran[id], c)
			}
		}
	})
}

func preview(t *testing.T, c *consumer.Consumer, m *queue.Message) (oncall.Letter, error) {
	desk := oncall.Desk{Desk: &operator.Desk{Ledger: c.Ledger()}}
	return desk.Preview(t.Context(), oncall.Selection{Routing: operator.Routing{Untyped: keyOf("").Operation}}, m)
}

// The preview has none of the worker's settings. The letter says when it becomes too old.
func TestRedriveRefusesWhatIsTooOld(t *testing.T) {
	inCloud(t, func(t *testing.T, r *rig) {
		id := letterid.Of(keyOf("k"), "")
		id.RunBy = time.Now().Add(time.Hour)
		c, m := r.Consumer(), &queue.Message{Identity: id.String(), DeadFor: deadletter.Exhausted}
		d, err := preview(t, c, m)
		if err != nil || d.Fate != oncall.FateRuns || !strings.Contains(d.Why, "another name") {
			t.Errorf("got %+v, %v, want it to run, and a word about the record that is not there", d, err)
		}
		elapse(2 * time.Hour)
		if d, err := preview(t, c, m); err != nil || d.Fate != oncall.FateRefused || !strings.Contains(d.Why, "older") {
			t.Errorf("got %+v, %v, want it refused for its age", d, err)
		}
	})
}

func TestRedriveDoesNotPromiseARunWithoutTheTenant(t *testing.T) {
	inCloud(t, func(t *testing.T, r *rig) {
		m := &queue.Message{Identity: letterid.Of(keyOf(""), "").String(), DeadFor: deadletter.MissingTenant}
		d, err := preview(t, r.Consumer(), m)
		if err != nil || d.Fate != oncall.FateRefused || !strings.Contains(d.Why, "Tenant setting") {
			t.Errorf("got %+v, %v, want it refused with a word about the setting", d, err)
		}
	})
}
