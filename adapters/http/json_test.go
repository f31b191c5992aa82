package edge_test

import (
	"context"
	"errors"
	"math"
	"testing"
	"time"

	edge "github.com/claimonce/claimonce/adapters/http"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

type order struct{ Cents int }

// typed serves a function that returns res and err.
func (r *rig) typed(res any, err error) {
	pay := func(ctx context.Context, _ *dedupe.Operation, o order) (any, error) {
		r.Runs.Add(1)
		if path := edge.Request(ctx).URL.Path; o.Cents != 4200 || path != "/payments" {
			r.T.Errorf("got %v at %s, want the request", o, path)
		}
		return res, err
	}
	r.Connect(edge.JSON(r.Edge, "pay", r.Recovery, 201, pay))
}

func TestErrorsMeanWhatTheyMeanOnAQueue(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		res          any
		err          error
		first, later string
	}{
		{"ch_1", nil, "201", "201 replayed"},
		{dedupe.Result{Status: 202}, nil, "202", "202 replayed"},
		{dedupe.Result{Body: []byte("token"), Replay: store.ReplayNever}, nil, "201", omitted},
		{math.NaN(), nil, "200 result_omitted", omitted},
		{nil, edge.Fail(402, "declined", "No."), "402 declined", "402 declined replayed"},
		{nil, edge.Fail(200, "declined", "No."), "422 declined", "422 declined replayed"},
		{nil, dedupe.Permanent(errDown), "422 operation_failed", "422 operation_failed replayed"},
		{nil, dedupe.NotCommitted(errDown), "503 not_committed retry", "201"},
		{nil, dedupe.RetryWithNewKey(errDown), "503 not_committed retry", "201"},
		{nil, dedupe.Unavailable(errDown), "503 not_committed retry", "201"},
		{nil, errDown, "500 handler_failed retry", "201"},
		{nil, dedupe.Unknown(errDown), pending, pending},
		{nil, errors.Join(edge.Fail(402, "declined", "No."), dedupe.Unknown(errDown)), pending, pending},
	} {
		r := newRig(t, memory.New())
		r.typed(c.res, c.err)
		r.Want(c.first)
		r.typed("ch_2", nil)
		r.Want(c.later)
	}
}

func TestHandlerSetsRetryAfter(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New())
	r.typed(nil, dedupe.RetryAfter(errDown, 2100*time.Millisecond))
	if got := r.Post().Header.Get("Retry-After"); got != "3" {
		t.Errorf("got Retry-After %q, want 3", got)
	}
}

func TestMalformedJSONClaimsNothing(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New())
	r.typed("ch_1", nil)
	for _, text := range []string{"", "{", "secret", `{"cents":"secret"}`, `{"cents":1,"cents":2}`, "{}{}"} {
		r.Want("400 body_malformed", body(text))
	}
	r.WantRecord(store.StateAbsent, 0)
}
