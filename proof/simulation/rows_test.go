package simulation_test

import (
	"slices"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/psp"
)

// A row is a line of docs/guarantees.md, "By mode and provider".
type row struct {
	name string
	mode dedupe.Mode
	kind psp.Kind // "": the effect is a write in the completion's own transaction
	asks bool     // there is a reconciler
	once bool     // at most one effect is promised
	over string   // the transport: "" is SQS
	// pause is for how long a worker may stand still between its last check and its effect. What is promised only if
	// timing holds is promised up to this one; the others are tried with more than any lease, settle time and
	// visibility together.
	pause time.Duration
}

const (
	anyPause = 20 * time.Minute
	// One of the worker and one of the handler, and the request's life, are below the settle time.
	shortPause = 50 * time.Second

	settle          = 3 * time.Minute
	providerTimeout = 45 * time.Second
	clientTimeout   = 5 * time.Second
	onItsWay        = 20 * time.Second // for as long a request to the provider can be late
	memory          = 2 * time.Hour    // of a provider that forgets
)

func rows() []row {
	rows := []row{
		{name: "rerun, plain", mode: dedupe.Rerun, kind: psp.Plain, pause: anyPause},
		{name: "rerun, recognises", mode: dedupe.Rerun, kind: psp.Recognises, once: true, pause: anyPause},
		{name: "rerun, forgets", mode: dedupe.Rerun, kind: psp.Forgets, asks: true, once: true, pause: shortPause},
		{name: "rerun, transaction", mode: dedupe.Rerun, once: true, pause: anyPause},
	}
	for _, mode := range []dedupe.Mode{dedupe.RerunUnlessBegun, dedupe.Reconcile} {
		for _, r := range []row{
			{name: "plain, nobody answers", kind: psp.Plain, pause: anyPause},
			{name: "plain, looks up", kind: psp.Plain, asks: true, pause: shortPause},
			{name: "recognises", kind: psp.Recognises, asks: true, pause: anyPause},
			{name: "voids", kind: psp.Voids, asks: true, pause: anyPause},
		} {
			r.name, r.mode, r.once = mode.String()+", "+r.name, mode, true
			rows = append(rows, r)
		}
	}
	for _, over := range []string{overKafka, overFIFO} {
		for _, name := range []string{"rerun, recognises", "rerun_unless_begun, plain, looks up", "reconcile, voids"} {
			r := rows[slices.IndexFunc(rows, func(r row) bool { return r.name == name })]
			r.name, r.over = r.name+", over "+over, over
			rows = append(rows, r)
		}
	}
	return rows
}

const (
	overKafka = "Kafka"
	overFIFO  = "a FIFO queue"
)

// timed: what is promised depends on how long things take.
func (r row) timed() bool { return r.pause == shortPause }

// ends: everything is settled in the end, without a person.
func (r row) ends() bool { return r.asks || r.mode == dedupe.Rerun }
