package console_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/store"
)

func TestTwoPeopleCanFailAHalfDoneOperationThatAWorkerKeepsRetrying(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		w.Edit("order-17", func(r *store.Record) {
			r.State, r.NeedsAttention, r.MayHaveEffect = store.StateRetryable, 0, false
			r.RefusedSince, r.AttentionAt = time.Now().Add(-5*time.Hour), time.Now().Add(-time.Hour)
			r.Marks = []store.Mark{{Step: "hold", At: r.CreatedAt, State: store.StepFinished, Text: "h1"}}
		})
		retry := func() { w.Edit("order-17", func(r *store.Record) { r.Revision += "x" }) }
		p := w.Open("").Has("Retryable, refused for hours", "do nothing by hand").
			Click("order-17").Has("Refused since")
		retry()
		p = p.Click("The provider will never accept it")
		retry()
		p = p.Press("Propose", "reason=cancelled").Has("Proposed")
		retry()
		p.As("bob").Click("order-17").Press("Approve").Has("Done")
		w.WantState(store.StateFailed, "order-17")
	}, secondPerson)
}
