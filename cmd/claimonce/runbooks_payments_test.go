package main

import "github.com/claimonce/claimonce/store"

const statementRunbook = "Resolve unknown payments from a statement"

func aTriedPaymentIsCanceled(d *drill) {
	d.meetsBriefly(errForbidden)
	d.applies("KEY --reason")
	d.wantEnd(store.StateTerminated, 0)
}

func aQueuedPaymentIsCanceled(d *drill) {
	d.send(subject)
	d.applies("--queued")
	d.wantEnd(store.StateTerminated, 0)
}
