package consumer_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"syscall"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
)

// LIF-05: an ambiguous error makes the outcome unknown, an unsent request is retried, and a permanent error fails the
// operation. Wrapping the errors changes nothing.
func TestLIF05_WhatErrorsProve(t *testing.T) {
	for name, c := range map[string]struct {
		err   error
		state store.State
		runs  int
	}{
		"deadline, wrapped":   {fmt.Errorf("charge: %w", context.DeadlineExceeded), store.StateUnknown, 1},
		"reset after a write": {fmt.Errorf("charge: %w", syscall.ECONNRESET), store.StateUnknown, 1},
		"504":                 {errors.New("status 504"), store.StateUnknown, 1},
		"500":                 {errors.New("status 500"), store.StateUnknown, 1},
		"refused": {
			fmt.Errorf("dial: %w", dedupe.NotCommitted(syscall.ECONNREFUSED)), store.StateCompleted, 2,
		},
		"refused, joined":    {errors.Join(io.EOF, dedupe.NotCommitted(errPlain)), store.StateCompleted, 2},
		"permanent, wrapped": {fmt.Errorf("charge: %w", dedupe.Permanent(errPlain)), store.StateFailed, 1},
		"unknown, joined":    {errors.Join(io.EOF, dedupe.Unknown(errPlain)), store.StateUnknown, 1},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				r.Config.Recovery = dedupe.AtMostOnce()
				r.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
					if r.Ran("k") == 1 {
						return "", c.err
					}
					return "done", nil
				}
				copied := message("k", `{"amount":1}`)
				copied.ID = "copy"
				r.Queue.Send(message("k", `{"amount":1}`), copied)
				r.Work(time.Hour)
				r.WantState("k", c.state)
				r.WantRuns("k", c.runs)
			})
		})
	}
}

// LIF-22: a result that is valid for a while is known as completed for the whole window, and no duplicate's ack makes
// it anew.
func TestLIF22_DuplicatesOfAResultThatIsNoLongerValid(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		made := 0
		r.Config.Ledger.Results = ledgertest.Keeper(t, results.Config{
			Regenerate: func(context.Context, store.Record) (dedupe.Result, error) {
				made++
				return engine.JSONResult("fresh"), nil
			},
		})
		r.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			results.ValidUntil(op, time.Now().Add(15*time.Minute))
			return "signed", nil
		}
		r.Queue.Send(message("k", `{"amount":1}`))
		w := r.Start()
		elapse(time.Second)
		for _, c := range []struct {
			after time.Duration
			want  string
		}{{5 * time.Minute, `"signed"`}, {11 * time.Minute, `"fresh"`}, {44 * time.Minute, `"fresh"`}} {
			elapse(c.after)
			before := made
			r.Queue.Send(message("k", `{"amount":1}`))
			elapse(time.Second)
			if made != before {
				t.Error("an ack asked for a fresh result")
			}
			res, err := w.Ledger().Result(t.Context(), r.Store.Record(keyOf("k")))
			if err != nil || string(res.Body) != c.want {
				t.Errorf("result %s, %v, want %s", res.Body, err, c.want)
			}
		}
		w.Stop()
		r.WantRuns("k", 1)
		r.WantEmpty()
	})
}
