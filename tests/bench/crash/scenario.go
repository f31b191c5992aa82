package crash

import (
	"fmt"
	"slices"
)

// A Scenario is what goes wrong with a refund in a [SlowTrial].
type Scenario int

// Scenarios of a slow trial.
const (
	KilledUnpaid    Scenario = iota // the worker is killed just before it calls the provider
	KilledPaid                      // the worker is killed after the provider has paid, but before it responds
	TwoCopies                       // the producer sends the message twice in a row
	BadGateway                      // the provider pays, but responds with a 502
	LatePayment                     // the first request times out, and the provider pays it afterward
	LateWithCopy                    // both LatePayment and TwoCopies
	Stall                           // the first attempt blocks just before the call, for longer than any lease
	Outage                          // BadGateway, after which all requests about the refund fail for a day
	Resent                          // the refund succeeds, and its message is sent again more than a day later
	SearchOverLimit                 // BadGateway, and the search doesn't show the payment before the trial ends
)

// Scenarios lists all scenarios.
func Scenarios() []Scenario {
	return []Scenario{
		KilledUnpaid, KilledPaid, TwoCopies, BadGateway, LatePayment, LateWithCopy, Stall, Outage, Resent,
		SearchOverLimit,
	}
}

func (s Scenario) String() string {
	return [...]string{
		KilledUnpaid:    "the worker is killed before paying",
		KilledPaid:      "the worker is killed after paying",
		TwoCopies:       "two copies of a message arrive together",
		BadGateway:      "the provider pays, but returns a 502",
		LatePayment:     "a request times out, but is paid later",
		LateWithCopy:    "the same, with two copies of the message",
		Stall:           "a handler stalls before paying",
		Outage:          "the provider pays, then is down for five minutes",
		Resent:          "the message is sent again after five minutes",
		SearchOverLimit: "a 502, and the search lags beyond its limit",
	}[s]
}

func (s Scenario) killsWorker() bool { return s == KilledUnpaid || s == KilledPaid }

// refundsPerScenario is quoted in docs/benchmarks.md.
const refundsPerScenario = 5

// chargesOf returns the charge IDs of the refunds that go through the given scenarios.
func chargesOf(scenarios ...Scenario) []string {
	var charges []string
	for _, s := range scenarios {
		for i := range refundsPerScenario {
			charges = append(charges, fmt.Sprintf("ch_%d_%d", s, i))
		}
	}
	return charges
}

// belongsTo reports whether the refund of charge goes through one of the given scenarios.
func belongsTo(charge string, scenarios ...Scenario) bool {
	return slices.Contains(chargesOf(scenarios...), charge)
}
