package simulation_test

import (
	"cmp"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/psp"
)

// A row is a line of docs/guarantees.md, "By recovery and provider".
type row struct {
	name     string
	recovery string
	kind     psp.Kind // "": the effect is a write in the completion's own transaction
	payout   bool     // The operation has two steps and a compensation.
	once     bool     // at most one effect is promised
	over     string   // the transport: "" is SQS
	// pause is for how long a worker may stand still between its last check and its effect. What is promised only if
	// timing holds is promised up to this one; the others are tried with more than any lease, maximum latency and
	// visibility together.
	pause time.Duration
}

const (
	anyPause = 20 * time.Minute
	// One of the worker and one of the handler, and the request's life, are below the maximum latency.
	shortPause = 50 * time.Second

	maxLatency      = 175 * time.Second // three minutes with the ledger's margin
	providerTimeout = 45 * time.Second
	clientTimeout   = 5 * time.Second
	onItsWay        = 20 * time.Second // for as long a request to the provider can be late
	memory          = 2 * time.Hour    // of a provider that forgets
)

// These are the recoveries.
const (
	atLeastOnce = "AtLeastOnce"
	atMostOnce  = "AtMostOnce"
	sameKey     = "SameKey"
	lookUp      = "LookUp"
	void        = "Void"
	unasked     = "nobody looks up" // LookUp where no reconciler runs
)

func rows() []row {
	rows := []row{
		{recovery: atLeastOnce, kind: psp.Plain},
		{recovery: atLeastOnce},
		{recovery: sameKey, kind: psp.Recognises},
		{recovery: sameKey, kind: psp.Forgets},
		{recovery: atMostOnce, kind: psp.Plain},
		{recovery: unasked, kind: psp.Plain},
		{recovery: lookUp, kind: psp.Plain},
		{recovery: lookUp, kind: psp.Recognises},
		{recovery: void, kind: psp.Voids},

		{recovery: sameKey, kind: psp.Recognises, payout: true},
		{recovery: atMostOnce, kind: psp.Plain, payout: true},
		{recovery: lookUp, kind: psp.Plain, payout: true},

		{recovery: sameKey, kind: psp.Recognises, over: overKafka},
		{recovery: lookUp, kind: psp.Plain, over: overKafka, payout: true},
		{recovery: void, kind: psp.Voids, over: overKafka, payout: true},

		{recovery: sameKey, kind: psp.Recognises, over: overFIFO},
		{recovery: lookUp, kind: psp.Plain, over: overFIFO},
		{recovery: void, kind: psp.Voids, over: overFIFO},
	}
	for i := range rows {
		rows[i].derive()
	}
	return rows
}

// derive sets the row's name and its promise.
func (r *row) derive() {
	r.name = r.recovery + ", " + string(cmp.Or(r.kind, "transaction"))
	if r.payout {
		r.name += ", payout"
	}
	if r.over != "" {
		r.name += ", over " + r.over
	}
	r.once, r.pause = r.recovery != atLeastOnce || r.kind == "", anyPause
	if r.kind == psp.Forgets || r.recovery == lookUp && r.kind == psp.Plain {
		r.pause = shortPause
	}
}

const (
	overKafka = "Kafka"
	overFIFO  = "a FIFO queue"
)

// timed: what is promised depends on how long things take.
func (r row) timed() bool { return r.pause == shortPause }

// asks reports whether there is a reconciler.
func (r row) asks() bool { return r.recovery == lookUp || r.recovery == void }

// ends reports whether everything is settled in the end, without a person.
func (r row) ends() bool { return r.recovery != atMostOnce && r.recovery != unasked }
