// Package contest builds and measures the contenders: the consumer programs that the benchmark compares. They run one
// after another against the process of package server, which provides their queue and table.
package contest

import (
	"cmp"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/tests/bench/task"
)

// A Contender is one of the compared consumer programs, with its settings.
type Contender struct {
	Name      string // in tables
	Transport string // one of Transports
	Program   string // its folder
	Variant   string
	Lacks     string // what it does not guarantee, for the table
	// ApacheOnly marks a contender that never finishes on the fake broker.
	ApacheOnly bool
}

// The transports. Over plain Kafka, the records are in memory.
const (
	SQS           = "SQS"
	Kafka         = "Kafka"
	KafkaDynamoDB = "Kafka with DynamoDB"
)

// Transports lists them in the order of the tables.
func Transports() []string { return []string{SQS, Kafka, KafkaDynamoDB} }

const (
	lost   = "loses a message after a handler error or a crash"
	leased = "loses a message that is redelivered within its lease, after an error or a crash"
)

// BuiltinContenders lists the programs that need only this module and its dependencies.
// The first of each transport is the baseline.
func BuiltinContenders() []Contender {
	return []Contender{
		{
			"hand-written loop", SQS, "contenders/loop", "",
			"no renewal of lease or visibility, no unknown outcomes, no check for key reuse, no limit on attempts",
			false,
		},
		{"claimonce", SQS, claimonce, "", "", false},
		{
			"hand-written franz-go loop", Kafka, "contenders/kafkaloop", "",
			"no deduplication; a slow record holds up its partition", false,
		},
		{"claimonce, order by key", Kafka, claimonceKafka, task.OrderByKey, "", false},
		{"claimonce, order by partition", Kafka, claimonceKafka, task.OrderByPartition, "", false},
		{"claimonce, no order", Kafka, claimonceKafka, task.NoOrder, "", false},
		{
			"hand-written franz-go loop", KafkaDynamoDB, "contenders/kafkaloop", "",
			"no retries, no renewal of the lease, no unknown outcomes; a slow record holds up its partition", false,
		},
		{"claimonce, order by key", KafkaDynamoDB, claimonceKafka, task.OrderByKey, "", false},
	}
}

// SinglePollContender is claimonce held to one ReceiveMessage at a time. It is the baseline when receives are slow.
func SinglePollContender() Contender {
	return Contender{Name: "claimonce, one receive", Transport: SQS, Program: claimonce, Variant: task.OneReceive}
}

// MultiTenantContender is claimonce over Kafka with tenants, no order, and a store that keeps nothing.
func MultiTenantContender(name string) Contender {
	return Contender{Name: name, Transport: Kafka, Program: claimonceKafka, Variant: task.Tenants}
}

const claimonce, claimonceKafka = "contenders/claimonce", "contenders/claimoncekafka"

// ThirdPartyContenders need modules that nothing else here needs.
func ThirdPartyContenders() []Contender {
	return []Contender{
		{"Watermill, Deduplicator", SQS, "peers/watermill", "", lost, false},
		{"Watermill, hand-written completion", SQS, "peers/watermill", task.HandWrittenCompletion, leased, false},
		{"Benthos, dedupe", SQS, "peers/benthos", "", lost, false},
		{"Benthos, hand-written completion", SQS, "peers/benthos", task.HandWrittenCompletion, leased, false},
		{
			"Watermill, Deduplicator", Kafka, "peers/watermillkafka", "",
			lost + "; forgets its keys on restart; one record of a partition at a time", false,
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

// FilterContenders keeps the contenders whose transport and name contain a comma-separated part of wanted.
// "" matches all.
// A $ stands for the end of the name.
func FilterContenders(all []Contender, wanted string) []Contender {
	parts := strings.Split(strings.ToLower(wanted), ",")
	return slices.DeleteFunc(slices.Clone(all), func(c Contender) bool {
		name := strings.ToLower(c.Transport + " " + c.Name + "$")
		return !slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(name, part) })
	})
}

// CompareByTransport orders contenders by transport, SQS first, and treats the rest as equal.
func (c Contender) CompareByTransport(d Contender) int {
	return cmp.Compare(slices.Index(Transports(), c.Transport), slices.Index(Transports(), d.Transport))
}

// HasAllContenders reports whether figures have every contender of a transport,
// so that they may replace its published table.
// A contender that needs Apache Kafka may be missing.
func HasAllContenders(figures []ContenderStats, transport string) bool {
	for _, c := range slices.Concat(BuiltinContenders(), ThirdPartyContenders()) {
		ran := slices.ContainsFunc(figures, func(f ContenderStats) bool { return f.Contender == c })
		if c.Transport == transport && !c.ApacheOnly && !ran {
			return false
		}
	}
	return true
}
