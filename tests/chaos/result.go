package main

import (
	"fmt"
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

// A runResult is the outcome of one run of the chaos test, as stored in the -results file: its flags, what was paid,
// and how many faults were injected. Trouble is the mean time between two disruptions of a worker. Planted (no
// deduplication) and Misrouted (messages reach the wrong handler) mark runs with a deliberate bug, which must fail.
type runResult struct {
	Seed      uint64        `json:"seed"`
	Began     time.Time     `json:"began"`
	Seconds   int           `json:"seconds"`
	Provider  string        `json:"provider"`
	Duration  time.Duration `json:"duration"` // as asked for
	Trouble   time.Duration `json:"trouble"`
	Pause     time.Duration `json:"pause"`
	Own       bool          `json:"own"`     // SQS and DynamoDB were awstest
	Calling   bool          `json:"calling"` // most workers ran every route as a consumer.Call
	Planted   bool          `json:"planted"`
	Misrouted bool          `json:"misrouted"`
	Workers   int           `json:"workers"`
	Verdict
	Routes     map[string]Verdict `json:"routes"`
	SharedKey  int                `json:"shared_key"` // operations whose key another route has too
	SameBody   int                `json:"same_body"`  // the part of SharedKey whose bodies are equal too
	Statement  StatementCheck     `json:"statement"`
	Messages   int                `json:"messages"` // accepted
	Both       int                `json:"over_both_transports"`
	Copies     int                `json:"copies"`  // sent later once more
	Retried    int                `json:"retried"` // calls of producers without a response
	Kills      int                `json:"kills"`
	Pauses     int                `json:"pauses"`
	Stops      int                `json:"stops"`
	Crashes    int                `json:"crashes"` // workers that ended by themselves
	Cuts       int                `json:"kafka_cuts"`
	Mutes      int                `json:"kafka_responses_swallowed"`
	Twice      int                `json:"kafka_records_twice"` // resent by a producer that missed the acknowledgement
	Calls      int                `json:"calls"`
	CallFaults map[string]int     `json:"call_faults"`
	Deliveries map[string]int     `json:"deliveries"`
	Unknown    map[string]int     `json:"unknown"`   // by resolution
	Histories  string             `json:"histories"` // one line for each unknown outcome
}

func (s *testbed) collectResult(
	began time.Time, v Verdict, p *producer, workers *workerSupervisor, records map[dedupe.Key]finalRecordState,
	written int64,
) runResult {
	r := runResult{
		Seed: s.seed, Duration: s.duration, Trouble: s.trouble, Pause: s.pause, Own: s.useAWSTest, Began: began.UTC(),
		Seconds: int(time.Since(began).Seconds()), Provider: string(s.provider), Workers: s.workers,
		Calling: s.useCallHandlers,
		Planted: s.useDiscardStore, Misrouted: s.misrouted,
		Verdict: v, Messages: p.messages, Both: p.bothTransports, Copies: p.copiesSent, Retried: p.retriedCalls,
		SharedKey: p.sharedKey, SameBody: p.sameBody,
		Kills: workers.kills, Pauses: workers.pauses, Stops: workers.stops, Crashes: workers.crashes,
		Cuts: s.kafka.cuts, Mutes: s.kafka.mutes, Twice: int(written) - p.records,
		CallFaults: map[string]int{}, Deliveries: workers.reports.deliveries,
	}
	for _, p := range []*awsProxy{s.sqs, s.dynamo} {
		for m, n := range p.counts {
			r.Calls += n
			if awsCallFault(m) != noFault {
				r.CallFaults[awsCallFault(m).String()] += n
			}
		}
	}
	r.Unknown, r.Histories = workers.reports.countResolutions(records)
	return r
}

// checkGuarantees returns an error if a guarantee was broken.
func (r runResult) checkGuarantees() error {
	if r.Double+r.Lost+r.Contradicted+r.Unexpected == 0 {
		return r.statementErr()
	}
	return fmt.Errorf("%d double effects, %d lost operations, %d records that contradict the provider, %d effects "+
		"that nobody asked of their route; seed %d",
		r.Double, r.Lost, r.Contradicted, r.Unexpected, r.Seed)
}

// statementErr returns an error if the provider's list of payments differs from the records, or if that comparison has
// missed a bug that was planted to test it.
func (r runResult) statementErr() error {
	if b := r.Statement; b.Differences > 0 || b.Noticed < b.Faults {
		return fmt.Errorf("the statement has %d differences that nobody planted, and shows %d of %d planted faults; "+
			"seed %d", b.Differences, b.Noticed, b.Faults, r.Seed)
	}
	return nil
}
