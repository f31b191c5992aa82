package root_test

import (
	"path/filepath"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

// plainTerminate picks the terminate command that has neither --verified nor --queued.
const plainTerminate = "refund --reason 'canceled'"

func anAttemptedPaymentIsCanceled(d *drill) {
	d.processBriefly(errForbidden)
	d.previewAndApply(plainTerminate)
	d.wantResolved(store.StateTerminated, 0)
}

func aCanceledPaymentIsDiscarded(d *drill) {
	d.process(errRequestLost)
	d.previewAndApply("--verified")
	wantTexts(d.t, d.runMatching("discard", exitOK), "1 to discard", "Nothing was changed")
	wantTexts(d.t, d.runMatching("discard", exitOK, "--apply"), "discarded: 1")
	d.wantResolved(store.StateTerminated, 0)
}

func aQueuedPaymentIsCanceled(d *drill) {
	d.send(drillKey)
	d.previewAndApply("--queued")
	d.wantResolved(store.StateTerminated, 0)
}

func anUnknownPaymentIsPaidByHand(d *drill) {
	d.process(errRequestLost)
	d.previewAndApply("--verified")
	d.previewAndApply("paid by check")
	d.send(drillKey)
	d.wantResolved(store.StateCompleted, 0)
}

func aCanceledOrderIsTerminated(d *drill) {
	d.runSteps(drillKey, dedupe.SameKey(day), nil, errRequestLost)
	d.runSteps(drillKey, dedupe.SameKey(day), nil) // The handler sees the cancellation and returns early.
	d.process(nil)
	d.argValues["$key"] = drillKey
	d.argValues["discarded.jsonl"] = filepath.Join(d.t.TempDir(), "discarded.jsonl")
	d.runMatching("terminate", exitOK, "-t", "acme")
	d.wantState(keyOf(drillKey), store.StateTerminated)
	wantTexts(d.t, d.runMatching("discard", exitOK, drillKey), "discarded: 1")
}
