package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
)

func keyOf(id string) dedupe.Key { return dedupe.Key{Tenant: "acme", Operation: "refund", ID: id} }

// leave runs an operation that ends with an error, after it began a charge if it is to be unknown.
func (r *rig) leave(id string, begin bool, fails error) {
	r.t.Helper()
	_, err := ledgertest.Do(r.t.Context(), r.ledger(dedupe.Config{}), keyOf(id), []byte("1"),
		func(ctx context.Context, op *dedupe.Operation) (int, error) {
			if begin {
				return ledgertest.InStep(ctx, op, "charge",
					func(context.Context, string) (int, error) { return 1, fails })
			}
			return 1, fails
		})
	if (err == nil) != (fails == nil) {
		r.t.Fatalf("%s: got %v", id, err)
	}
}

var errReset = errors.New("connection reset\x1b[2J")

// The story of a night: an unknown outcome is found, understood and resolved, and the list is empty again.
func TestAnUnknownOutcomeIsFoundUnderstoodAndResolved(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		r.leave("order-17", true, errReset)
		time.Sleep(20 * time.Minute)
		r.leave("order-18", true, errReset)
		r.leave("order-19", false, nil)
		time.Sleep(10 * time.Minute)
		r.does("list --attention", 0)
		r.does("inspect 4:acme6:refundorder-17", 0)
		const paid = "finish-step 4:acme6:refundorder-17 --step charge --provider-id re_91 --reason it's~listed"
		r.does(paid, 0)
		r.wantState(keyOf("order-17"), store.StateUnknown)
		r.does(paid+" --yes", 0)
		r.does("list --attention", 0)
		r.does("inspect 4:acme6:refundorder-17", 0)
		r.leave("order-17", true, nil) // its message comes again
		r.wantState(keyOf("order-17"), store.StateCompleted)
		r.does("allow-retry order-18 -o refund -t acme --reason not~in~its~list --yes", 0)
		r.wantState(keyOf("order-18"), store.StateRetryable)
		r.leave("order-18", true, nil) // its message comes again
		r.does("list --attention", 0)
		r.does("inspect 4:acme6:refundorder-18", 0)
		r.golden("night")
	})
}

func TestDecisionsAskOnATerminal(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		r.leave("k", true, errReset)
		const line = "fail k -o refund -t acme --reason closed --apply"
		if out := r.does(line, exitUsage); !strings.Contains(out, "--yes") {
			t.Errorf("got %q, want it to name --yes", out)
		}
		r.person = true
		for _, no := range []string{"", "no\n", "y\n"} {
			r.input = no
			r.does(line, exitRefused)
			r.wantState(keyOf("k"), store.StateUnknown)
		}
		r.input = "yes\n"
		r.does(line, 0)
		if rec := r.wantState(keyOf("k"), store.StateFailed); rec.Reason != "closed" {
			t.Errorf("got the reason %q", rec.Reason)
		}
	})
}

// silence is a terminal at which nobody types.
type silence struct{ over <-chan struct{} }

func (s silence) Read([]byte) (int, error) {
	<-s.over
	return 0, io.EOF
}

// Interrupted at the question, it ends and has done nothing.
func TestAQuestionCanBeInterrupted(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		r.leave("k", true, errReset)
		r.person = true
		over := make(chan struct{})
		defer close(over)
		r.in = silence{over}
		ctx, stop := context.WithTimeout(t.Context(), time.Minute)
		defer stop()
		if code, _, errs := r.runIn(ctx, "fail k -o refund -t acme --reason closed --apply"); code != exitStopped {
			t.Errorf("exit %d, %s; want %d", code, errs, exitStopped)
		}
		r.wantState(keyOf("k"), store.StateUnknown)
	})
}

func TestUSR20_ResolveCorrectsAStoredResult(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		r.leave("k", true, nil)
		r.does("table create --audit-table trail", 0)
		digest := r.wantState(keyOf("k"), store.StateCompleted).Fingerprint
		var long strings.Builder
		for i := range 2000 {
			fmt.Fprint(&long, i+1)
		}
		for _, r.input = range []string{long.String(), "7" + long.String(), `{"id":"right"}`} {
			r.does("resolve k -o refund -t acme --reason typo --result - --audit-table trail --yes", 0)
			out := r.does("inspect k -o refund -t acme --result --audit-table trail", 0)
			for _, want := range []string{r.input, digest, "override  by ann:  typo"} {
				if !strings.Contains(out, want) {
					t.Errorf("got %s, want %s in it", out, want)
				}
			}
		}
	})
}
