package kafka

import (
	"errors"
	"log/slog"
	"regexp"
	"slices"
	"strings"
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

// Config holds the settings of a [Source]. The first three are required. For the others, zero means the default.
type Config struct {
	// Brokers are the bootstrap addresses, such as kafka-1.example.com:9092.
	Brokers []string
	// Group is the consumer group.
	Group string
	// DeadLetter is the topic for messages that cannot run.
	DeadLetter string

	// MoreTopics are read beside the source's first topic, with the same group, DeadLetter and Retry. Names are exact,
	// not patterns. You can change the list in a rolling deploy. A new topic is read from its start.
	//
	// One operation has one set of idempotency keys, whichever topic brings them. [queue.Message].Topic names it.
	MoreTopics []string
	// Retry names a topic for messages that must wait longer than 30 s. Only this group may use it. A message that
	// moves there loses its place in its key's order. By default messages wait in memory and hold up their key.
	Retry string
	// Order of records within a partition. Default [OrderKey].
	Order Order
	// SkipTombstones acks each record that has a key and a null value, without a run. Set it if deletions mean nothing
	// to your handler. By default a tombstone is a message whose Body is nil. docs/kafka.md shows how to handle it.
	SkipTombstones bool

	// MaxRecords and MaxBytes limit the running and waiting records in memory. One poll may exceed MaxBytes.
	// If partitions are stuck, each may add one more record. The defaults are 8192 and 64 MiB.
	MaxRecords int
	MaxBytes   int64
	// Retention is how long the topics keep a record, for the window check. Set it only if the broker does not say.
	Retention time.Duration

	// Options configure all of the source's clients: TLS, SASL, timeouts, [kgo.ServerSideBalancer] and so on.
	// [Source.Check] refuses options that the source must set itself.
	Options []kgo.Opt
	// Hooks are installed on the consuming client, for example to collect metrics. The other clients get none.
	Hooks []kgo.Hook
	// Logger gets warnings and errors. Default: the consumer's logger.
	Logger *slog.Logger
}

func (c Config) withDefaults() Config {
	if c.MaxRecords == 0 {
		c.MaxRecords = 8192
	}
	if c.MaxBytes == 0 {
		c.MaxBytes = 64 << 20
	}
	if c.Logger == nil {
		c.Logger = latelog.New()
	}
	c.Brokers, c.Options, c.Hooks = slices.Clone(c.Brokers), slices.Clone(c.Options), slices.Clone(c.Hooks)
	c.MoreTopics = slices.Clone(c.MoreTopics)
	return c
}

func (c Config) validate(topics []string) error {
	var p setting.Problems
	checkBrokers(&p, c.Brokers)
	p.If(c.Group == "", "Group is empty; name the consumer group")
	p.If(topics[0] == "", "the topic has no name")
	p.If(slices.Contains(c.MoreTopics, ""), "MoreTopics has an empty name")
	for i, name := range topics {
		p.If(name != "" && slices.Contains(topics[:i], name),
			"the topic %s is named twice; remove it from MoreTopics", name)
	}
	p.If(c.DeadLetter == "",
		"DeadLetter is empty; name a topic for messages that cannot run, or they would block their partition")
	for _, name := range slices.Concat(topics, []string{c.DeadLetter, c.Retry}) {
		p.If(name != "" && !isTopic(name),
			"the topic %q has an invalid name; use 1 to 249 letters, digits, full stops, _ and -, and no pattern", name)
	}
	p.If(c.DeadLetter != "" && slices.Contains(topics, c.DeadLetter),
		"DeadLetter is a topic that the source reads: dead letters would come back for ever")
	p.If(c.Retry != "" && (c.Retry == c.DeadLetter || slices.Contains(topics, c.Retry)),
		"Retry is one of the other topics; give it one of its own")
	p.If(c.Order > OrderNone, "Order is %d; it is OrderKey, OrderPartition or OrderNone", c.Order)
	p.If(c.MaxRecords < 0 || c.MaxRecords > 1<<20,
		"MaxRecords is %d; it must be positive, and at most %d (0 means the default)", c.MaxRecords, 1<<20)
	p.If(c.MaxBytes < 0, "MaxBytes is %d; it must be positive (0 means the default)", c.MaxBytes)
	p.If(c.Retention < 0, "Retention is %v; it must be positive (0 means what the broker says)", c.Retention)
	return errors.Join(append(p, refuse(c.Options, owned()))...)
}

func checkBrokers(p *setting.Problems, brokers []string) {
	p.If(len(brokers) == 0, "Brokers is empty; give at least one address, such as localhost:9092")
	p.If(slices.ContainsFunc(brokers, func(b string) bool { return strings.TrimSpace(b) == "" }),
		"Brokers has an empty address; each should look like localhost:9092")
}

// isTopic validates a name as org.apache.kafka.common.internals.Topic does.
func isTopic(name string) bool {
	return name != "." && name != ".." && topicName.MatchString(name)
}

var topicName = regexp.MustCompile(`^[a-zA-Z0-9._-]{1,249}$`)

// InheritLogger is how a consumer shares its logger. A Logger in the config takes precedence.
func (s *Source) InheritLogger(l *slog.Logger) { latelog.Bind(s.cfg.Logger, l) }
