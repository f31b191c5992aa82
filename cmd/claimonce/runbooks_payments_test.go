package main

import "github.com/claimonce/claimonce/store"

// plainTerminate picks the terminate command that has neither --verified nor --queued.
const plainTerminate = "refund --reason 'canceled'"

func aTriedPaymentIsCanceled(d *drill) {
	d.meetsBriefly(errForbidden)
	d.applies(plainTerminate)
	d.wantEnd(store.StateTerminated, 0)
}

func aQueuedPaymentIsCanceled(d *drill) {
	d.send(subject)
	d.applies("--queued")
	d.wantEnd(store.StateTerminated, 0)
}

func anUnknownPaymentIsPaidByHand(d *drill) {
	d.meets(errRequestLost)
	d.applies("--verified")
	d.applies("paid by check")
	d.send(subject)
	d.wantEnd(store.StateCompleted, 0)
}
