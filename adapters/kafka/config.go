package kafka

import (
	"errors"
	"log/slog"
	"regexp"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/internal/latelog"
	"github.com/claimonce/claimonce/internal/setting"
)

// Order says which records of a partition wait for each other.
type Order uint8

const (
	// OrderKey is the default. Records of one key run one at a time and in order, and different keys run in parallel.
	// Records without a key never wait.
	OrderKey Order = iota
	// OrderPartition runs all records of a partition one at a time and in order.
	OrderPartition
	// OrderNone runs all records in parallel.
	OrderNone
)

// Config holds the settings of a [Source]. The first four are required. For the others, zero means the default.
type Config struct {
	// Brokers are the bootstrap addresses, such as kafka-1.example.com:9092.
	Brokers []string
	// Group is the consumer group.
	Group string
	// Topics are the topics to consume.
	Topics []string
	// DeadLetter is the topic for messages that cannot run. It must not be one of Topics.
	DeadLetter string

	// Retry names a topic for messages that must wait longer than ParkFor. Only this group may use it. A message that
	// moves there loses its place in its key's order. By default messages wait in memory and hold up their key.
	Retry string
	// ParkFor is how long a message may wait in memory if there is a Retry topic. Default 30 s.
	ParkFor time.Duration
	// Order of records within a partition. Default [OrderKey].
	Order Order

	// MaxRecords and MaxBytes limit the running and waiting records in memory. One poll may exceed MaxBytes.
	// If partitions are stuck, each may add one more record. The defaults are 4096 and 64 MiB.
	MaxRecords int
	MaxBytes   int64
	// Drain is how long a rebalance waits for the handlers of revoked partitions. The source does not poll meanwhile.
	// A slower handler goes on under its lease. The default is a quarter of the rebalance timeout, at most 10 s.
	// Keep it below [kgo.RebalanceTimeout], after which the broker removes the member from its group.
	Drain time.Duration
	// CommitEvery is the time between commits.
	// After a crash, messages finished since the last commit come again and count as duplicates. The default is 1 s.
	CommitEvery time.Duration
	// Retention is how long the topics keep a record, for the window check. Set it only if the broker does not say.
	Retention time.Duration

	// StallAfter is how long a partition with open records may stand still before the source logs it and calls OnStall.
	// The report repeats at this interval. The default is 5 min.
	StallAfter time.Duration
	// OnStall is called from one goroutine and must not block.
	OnStall func(Partition)

	// Options configure both of the source's clients: TLS, SASL, timeouts, [kgo.ServerSideBalancer] and so on.
	// [New] refuses options that the source must set itself.
	Options []kgo.Opt
	// Hooks are installed on the consuming client, for example to collect metrics.
	Hooks []kgo.Hook
	// Logger gets warnings and errors. Default: the consumer's logger.
	Logger *slog.Logger
}

func (c Config) withDefaults() Config {
	def := func(d *time.Duration, v time.Duration) {
		if *d == 0 {
			*d = v
		}
	}
	def(&c.ParkFor, 30*time.Second)
	def(&c.CommitEvery, time.Second)
	def(&c.StallAfter, 5*time.Minute)
	if c.MaxRecords == 0 {
		c.MaxRecords = 4096
	}
	if c.MaxBytes == 0 {
		c.MaxBytes = 64 << 20
	}
	if c.OnStall == nil {
		c.OnStall = func(Partition) {}
	}
	if c.Logger == nil {
		c.Logger = latelog.New()
	}
	c.Brokers, c.Topics = slices.Clone(c.Brokers), slices.Clone(c.Topics)
	c.Options, c.Hooks = slices.Clone(c.Options), slices.Clone(c.Hooks)
	return c
}

func (c Config) validate() error {
	var p setting.Problems
	p.If(len(c.Brokers) == 0, "Brokers is empty; give at least one address, such as localhost:9092")
	p.If(c.Group == "", "Group is empty; name the consumer group")
	p.If(len(c.Topics) == 0, "Topics is empty; name what to consume")
	p.If(c.DeadLetter == "",
		"DeadLetter is empty; name a topic for messages that cannot run, or they would block their partition")
	for _, topic := range c.allTopics() {
		p.If(topic != "" && !isTopic(topic),
			"the topic %q has an invalid name; use 1 to 249 letters, digits, full stops, _ and -", topic)
	}
	p.If(slices.Contains(c.Topics, ""), "Topics contains an empty name")
	p.If(slices.Contains(c.Topics, c.DeadLetter), "DeadLetter is one of Topics: dead letters would come back for ever")
	p.If(c.Retry != "" && (c.Retry == c.DeadLetter || slices.Contains(c.Topics, c.Retry)),
		"Retry is one of the other topics; give it one of its own")
	p.If(c.Order > OrderNone, "Order is %d; it is OrderKey, OrderPartition or OrderNone", c.Order)
	p.If(c.MaxRecords < 0 || c.MaxRecords > 1<<20,
		"MaxRecords is %d; it must be positive, and at most %d (0 means the default)", c.MaxRecords, 1<<20)
	p.If(c.MaxBytes < 0, "MaxBytes is %d; it must be positive (0 means the default)", c.MaxBytes)
	for _, d := range []struct {
		name string
		time.Duration
	}{
		{"ParkFor", c.ParkFor},
		{"Drain", c.Drain},
		{"CommitEvery", c.CommitEvery},
		{"Retention", c.Retention},
		{"StallAfter", c.StallAfter},
	} {
		p.If(d.Duration < 0, "%s is %v; it must be positive (0 means the default)", d.name, d.Duration)
	}
	return errors.Join(p...)
}

// allTopics returns every topic that the source reads or writes.
func (c Config) allTopics() []string {
	return append(c.consumed(), c.DeadLetter)
}

func (c Config) consumed() []string {
	if c.Retry == "" {
		return slices.Clone(c.Topics)
	}
	return append(slices.Clone(c.Topics), c.Retry)
}

// isTopic validates a name as org.apache.kafka.common.internals.Topic does.
func isTopic(name string) bool {
	return name != "." && name != ".." && topicName.MatchString(name)
}

var topicName = regexp.MustCompile(`^[a-zA-Z0-9._-]{1,249}$`)

// InheritLogger implements [consumer.LogInheritor].
func (s *Source) InheritLogger(l *slog.Logger) { latelog.Bind(s.cfg.Logger, l) }
