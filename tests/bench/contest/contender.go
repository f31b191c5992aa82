// Package contest builds and measures the contenders, the consumer programs that the benchmark compares. They run one
// at a time against a separate process that provides their queue and table (see package server).
package contest

import (
	"cmp"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/tests/bench/task"
)

// A Contender describes a consumer program to benchmark and its settings.
type Contender struct {
	Name      string // display name in the result tables
	Transport string // one of Transports
	Program   string // source directory, relative to the module root
	Variant   string
	Lacks     string // missing guarantees, shown in the "limits" column
	// ApacheOnly marks a contender that requires Apache Kafka because it never finishes against the fake broker.
	ApacheOnly bool
}

// Supported transports. With plain Kafka, idempotency records are kept in memory.
const (
	SQS           = "SQS"
	Kafka         = "Kafka"
	KafkaDynamoDB = "Kafka with DynamoDB"
)

// Transports returns all transports in the order in which they are reported.
func Transports() []string { return []string{SQS, Kafka, KafkaDynamoDB} }

const (
	lost    = "with our table of keys, drops the redelivery after a handler error or a crash"
	leased  = "our table has no lease renewal and no unknown outcomes"
	reruns  = "with `AtLeastOnce`, repeats the work after a crash"
	forgets = "forgets its keys on restart"
)

// BuiltinContenders returns the contenders that need only this module and its dependencies. The first one listed for
// each transport is the baseline.
func BuiltinContenders() []Contender {
	return []Contender{
		{
			"hand-written loop", SQS, "contenders/loop", "",
			"no renewal of lease or visibility, no unknown outcomes, no check for key reuse, no limit on attempts",
			false,
		},
		{"claimonce", SQS, claimonce, "", reruns, false},
		{
			"hand-written franz-go loop", Kafka, "contenders/kafkaloop", "",
			"no deduplication; a slow record holds up its partition", false,
		},
		{"claimonce, order by key", Kafka, claimonceKafka, task.OrderByKey, forgets, false},
		{
			"claimonce, order by partition", Kafka, claimonceKafka, task.OrderByPartition,
			forgets + "; one record of a partition at a time", false,
		},
		{"claimonce, no order", Kafka, claimonceKafka, task.NoOrder, forgets, false},
		{
			"hand-written franz-go loop", KafkaDynamoDB, "contenders/kafkaloop", "",
			"no retries, no renewal of the lease, no unknown outcomes; a slow record holds up its partition", false,
		},
		{"claimonce, order by key", KafkaDynamoDB, claimonceKafka, task.OrderByKey, reruns, false},
	}
}

// SinglePollContender returns a claimonce contender limited to one ReceiveMessage call at a time. It is the baseline
// for runs with slow receives.
func SinglePollContender() Contender {
	return Contender{Name: "claimonce, one receive", Transport: SQS, Program: claimonce, Variant: task.OneReceive}
}

// MultiTenantContender returns a multi-tenant claimonce contender that consumes from Kafka without ordering and uses a
// store that discards all writes.
func MultiTenantContender(name string) Contender {
	return Contender{Name: name, Transport: Kafka, Program: claimonceKafka, Variant: task.Tenants}
}

const claimonce, claimonceKafka = "contenders/claimonce", "contenders/claimoncekafka"

// ThirdPartyContenders returns the contenders built on other libraries, which require additional dependencies.
func ThirdPartyContenders() []Contender {
	return []Contender{
		{"Watermill, Deduplicator", SQS, "peers/watermill", "", lost, false},
		{"Watermill, hand-written completion", SQS, "peers/watermill", task.HandWrittenCompletion, leased, false},
		{"Benthos, dedupe", SQS, "peers/benthos", "", lost, false},
		{"Benthos, hand-written completion", SQS, "peers/benthos", task.HandWrittenCompletion, leased, false},
		{
			"Watermill, Deduplicator", Kafka, "peers/watermillkafka", "",
			"drops the redelivery after a handler error; forgets its keys on restart; " +
				"one record of a partition at a time", false,
		},
		{
			"Confluent parallel-consumer, by key", Kafka, "peers/parallelconsumer", "",
			"deduplicates only by committed offsets; " +
				"a rebalance repeats running records", true,
		},
		{"Watermill, Deduplicator", KafkaDynamoDB, "peers/watermillkafka", "", lost, false},
		{
			"Watermill, hand-written completion", KafkaDynamoDB, "peers/watermillkafka",
			task.HandWrittenCompletion, leased, false,
		},
	}
}

// FilterContenders returns the contenders whose "transport name" string contains any of the comma-separated patterns in
// wanted, ignoring case. An empty pattern matches everything, and $ matches the end of the name.
func FilterContenders(all []Contender, wanted string) []Contender {
	parts := strings.Split(strings.ToLower(wanted), ",")
	return slices.DeleteFunc(slices.Clone(all), func(c Contender) bool {
		name := strings.ToLower(c.Transport + " " + c.Name + "$")
		return !slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(name, part) })
	})
}

// CompareByTransport orders contenders as in [Transports]. Contenders with the same transport compare equal.
func (c Contender) CompareByTransport(other Contender) int {
	return cmp.Compare(slices.Index(Transports(), c.Transport), slices.Index(Transports(), other.Transport))
}

// HasAllContenders reports whether figures covers every contender for transport and can therefore replace the published
// table. Contenders that require Apache Kafka are optional.
func HasAllContenders(figures []ContenderStats, transport string) bool {
	for _, c := range slices.Concat(BuiltinContenders(), ThirdPartyContenders()) {
		ran := slices.ContainsFunc(figures, func(f ContenderStats) bool { return f.Contender == c })
		if c.Transport == transport && !c.ApacheOnly && !ran {
			return false
		}
	}
	return true
}
