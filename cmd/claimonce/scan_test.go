package main

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/localstack/awstest"
)

func TestPurgeTellsHowToGoOn(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		for i := range 5 {
			r.leave(fmt.Sprint("k", i), false, nil)
		}
		time.Sleep(30 * 24 * time.Hour)
		r.leave("young", false, nil)
		items := func() int { return len(r.server.Items("claimonce")) }
		if out := r.does("purge", 0); !strings.Contains(out, "5 expired") || items() != 6 {
			t.Errorf("got %q and %d items, want 5 counted", out, items())
		}
		remove := r.server.Inject(awstest.FailBefore("DeleteItem", 400, "AccessDeniedException"))
		r.does("purge --yes", exitFailed)
		remove()
		if out := r.does("purge --yes", 0); !strings.Contains(out, "5 deleted") || items() != 1 {
			t.Errorf("got %q and %d items, want all but one deleted", out, items())
		}
	})
}

// fillPages leaves eight records, which take three pages of a megabyte.
func (r *rig) fillPages() {
	r.t.Helper()
	for i := range 8 {
		_, err := ledgertest.Do(r.t.Context(), r.ledger(dedupe.Config{MaxResult: 350 << 10}),
			keyOf(fmt.Sprint("k", i)), []byte("1"),
			func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
				return dedupe.Result{Body: basetest.Noise(300 << 10)}, nil
			})
		if err != nil {
			r.t.Fatal(err)
		}
	}
}

// failsHalfWay runs a command whose scan fails after the first page.
func (r *rig) failsHalfWay(line string) string {
	r.t.Helper()
	second := awstest.FailBefore("Scan", 400, "AccessDeniedException")
	second.Match = func(c awstest.Call) bool { return strings.Contains(string(c.Body), "ExclusiveStartKey") }
	defer r.server.Inject(second)()
	return r.does(line, exitFailed)
}

// An interrupted run says where it was, and goes on there.
func TestALongRunGoesOnWhereItStopped(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		r.fillPages()
		time.Sleep(30 * 24 * time.Hour)
		out := r.failsHalfWay("purge --yes")
		_, from, ok := strings.Cut(out, "continue with ")
		if !ok {
			t.Fatalf("got %q, want it to say how to go on", out)
		}
		r.does("purge --yes "+strings.TrimSpace(from), 0)
		if n := len(r.server.Items("claimonce")); n != 0 {
			t.Errorf("%d items are left, want none", n)
		}
	})
}
