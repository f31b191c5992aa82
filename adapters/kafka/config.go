package kafka

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/internal/stdext/configcheck"
	"github.com/claimonce/claimonce/internal/stdext/inheritedlog"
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
	// Brokers are the bootstrap addresses, such as kafka-1.example.com:9092. Required.
	Brokers []string
	// Group is the consumer group. A new group reads the topic from its start, so keep the group of the consumer that
	// you replace, or its work runs again. Required.
	Group string
	// DeadLetter is the topic for messages that cannot run. Required.
	DeadLetter string

	// MoreTopics are read beside the first topic, with the same Group, DeadLetter and Retry. Names are exact, not
	// patterns. A new topic is read from its start.
	//
	// The topics of one operation share their idempotency keys. If each topic numbers its own orders, give each its own
	// route, by [queue.Message].Topic. Before you remove a topic, let its retries finish, or they are dead-lettered.
	//
	// The default is none.
	MoreTopics []string
	// Retry names a topic for messages that must wait longer than 30 seconds. Such a message no longer holds up its
	// Kafka key, but it loses its place in the order. Only this group may use the topic.
	//
	// Messages with shorter delays move there too, if over a quarter of MaxRecords wait.
	//
	// By default messages wait in memory.
	Retry string
	// Order says which records of a partition wait for each other.
	//
	// The default is [OrderKey].
	Order Order
	// SkipTombstones acks each record that has a key and a null value, without a run. Set it if deletions mean nothing
	// to your handler.
	//
	// By default a tombstone is a message whose Body is nil.
	SkipTombstones bool

	// MaxRecords limits the running and waiting records in memory. Raise it and MaxBytes if handlers are idle while
	// many records wait for their key or their retry.
	//
	// The default is 8,192.
	MaxRecords int
	// MaxBytes limits the total size of the running and waiting records. One poll can exceed it.
	//
	// The default is 64 MiB.
	MaxBytes int64
	// Retention is how long the topics keep a record, which decides how long keys must be remembered. Set it only if
	// the broker does not report it.
	//
	// The default is the longest retention that the broker reports for the topics.
	Retention time.Duration

	// Options configure all of the source's franz-go clients, for example with TLS and SASL. [Source.Check] rejects the
	// options that the source must set itself.
	//
	// If you don't trust your producers, lower [kgo.MaxDecompressBatchBytes]. A fetch can take several times that much
	// memory for each partition, on top of MaxBytes.
	//
	// The default is none.
	Options []kgo.Opt
	// Hooks are installed on the consuming client only, for example to collect metrics.
	//
	// The default is none.
	Hooks []kgo.Hook
	// Logger gets the source's warnings and errors.
	//
	// The default is the consumer's logger.
	Logger *slog.Logger
}

const (
	defaultMaxRecords = 8192
	defaultMaxBytes   = 64 << 20
	// maxRecordsLimit is the limit of Config.MaxRecords.
	maxRecordsLimit = 1 << 20
)

func (c Config) withDefaults() Config {
	if c.MaxRecords == 0 {
		c.MaxRecords = defaultMaxRecords
	}
	if c.MaxBytes == 0 {
		c.MaxBytes = defaultMaxBytes
	}
	if c.Logger == nil {
		c.Logger = inheritedlog.New()
	}
	c.Brokers = slices.Clone(c.Brokers)
	c.Options = slices.Clone(c.Options)
	c.Hooks = slices.Clone(c.Hooks)
	c.MoreTopics = slices.Clone(c.MoreTopics)
	return c
}

func (c Config) validate(topics []string) error {
	var p configcheck.Problems
	checkBrokers(&p, c.Brokers)
	p.AddIf(c.Group == "", "Group is empty; name the consumer group")
	p.AddIf(topics[0] == "", "the topic has no name")
	p.AddIf(slices.Contains(c.MoreTopics, ""), "MoreTopics has an empty name")
	for i, name := range topics {
		p.AddIf(name != "" && slices.Contains(topics[:i], name),
			"the topic %s is named twice; remove it from MoreTopics", name)
	}
	p.AddIf(c.DeadLetter == "",
		"DeadLetter is empty; name a topic for messages that cannot run, or they would block their partition")
	for _, name := range slices.Concat(topics, []string{c.DeadLetter, c.Retry}) {
		p.AddIf(name != "" && !isValidTopicName(name),
			"the topic %q has an invalid name; use 1 to 249 letters, digits, periods, _ and -, and no pattern", name)
	}
	p.AddIf(c.DeadLetter != "" && slices.Contains(topics, c.DeadLetter),
		"DeadLetter is a topic that the source reads: dead letters would come back forever")
	p.AddIf(c.Retry != "" && (c.Retry == c.DeadLetter || slices.Contains(topics, c.Retry)),
		"Retry is one of the other topics; give it one of its own")
	p.AddIf(c.Order > OrderNone, "Order is %d; it is OrderKey, OrderPartition or OrderNone", c.Order)
	p.AddIf(c.MaxRecords < 0 || c.MaxRecords > maxRecordsLimit,
		"MaxRecords is %d; it must be positive, and at most %d (0 means the default)", c.MaxRecords, maxRecordsLimit)
	p.AddIf(c.MaxBytes < 0, "MaxBytes is %d; it must be positive (0 means the default)", c.MaxBytes)
	// The consumer checks Retention against its window: how long the store remembers an idempotency key. A record that
	// outlives its key could run twice.
	p.CheckMissingTimeUnit("Retention", c.Retention, time.Minute)
	p.AddIf(c.Retention < 0, "Retention is %v; it must be positive (0 means what the broker says)", c.Retention)
	return errors.Join(append(p, rejectReservedOptions(c.Options, reservedSourceOptions()))...)
}

func checkBrokers(p *configcheck.Problems, brokers []string) {
	p.AddIf(len(brokers) == 0, "Brokers is empty; give at least one address, such as localhost:9092")
	p.AddIf(slices.ContainsFunc(brokers, func(b string) bool { return strings.TrimSpace(b) == "" }),
		"Brokers has an empty address; each should look like localhost:9092")
}

// isValidTopicName validates a name as org.apache.kafka.common.internals.Topic does.
func isValidTopicName(name string) bool {
	return name != "." && name != ".." && topicNamePattern.MatchString(name)
}

var topicNamePattern = regexp.MustCompile(`^[a-zA-Z0-9._-]{1,249}$`)

// reservedSourceOptions maps each option that the source must control to advice for the user.
func reservedSourceOptions() map[string]string {
	const callbacks = "the source needs it; see Source.Partitions"
	const topic = "give the name to kafka.Topic, and any others to Config.MoreTopics; patterns are not supported"
	const commits = "the source commits what is done, and nothing else"
	return map[string]string{
		"SeedBrokers": "use Config.Brokers", "ConsumerGroup": "use Config.Group", "ConsumeTopics": topic,
		"ConsumeRegex":      topic,
		"ConsumePartitions": "the group assigns the partitions",
		"ShareGroup":        "this source is a member of a consumer group",
		"AutoCommitMarks":   commits, "GreedyAutoCommit": commits, "AutoCommitCallback": commits,
		"OnPartitionsAssigned": callbacks, "OnPartitionsRevoked": callbacks, "OnPartitionsLost": callbacks,
		"OnOffsetsFetched": callbacks, "AdjustFetchOffsetsFn": callbacks, "OnPartitionsCallbackBlocked": callbacks,
		"KeepControlRecords":             "transaction markers are not messages",
		"ConsumeExcludeTopics":           topic,
		"RequiredAcks":                   "a dead letter counts as written when all in-sync replicas have it",
		"DefaultProduceTopicAlways":      "use Config.DeadLetter and Config.Retry",
		"ManualFlushing":                 "dead letters leave at once",
		"StopProducerOnDataLossDetected": "the source would write no more dead letters",
		"TransactionalID":                "the source has no transactions; the dedupe store prevents duplicate effects",
		"ConsumeResetOffset":             "the source never skips unread records",
		"ConsumeStartOffset": "a partition without a committed offset could skip records at each restart; " +
			"set the group's offsets first, with kafka-consumer-groups.sh --reset-offsets",
		"KeepRetryableFetchErrors": "the source retries transient errors itself",
		"WithContext":              "Close ends the source",
		"WithHooks":                "use Config.Hooks",
	}
}

// rejectReservedOptions returns an error for each reserved option in opts.
// Options are opaque, so it compares a client that has them to a default client. Neither makes a call.
func rejectReservedOptions(opts []kgo.Opt, reserved map[string]string) error {
	plain, err := clientForReadingOptions(nil)
	if err != nil {
		return err
	}
	defer plain.Close()
	with, err := clientForReadingOptions(opts)
	if err != nil {
		return fmt.Errorf("options: %w", wrapGroupOptionError(err))
	}
	defer with.Close()
	var errs []error
	grouped := !equalOptionValues(plain.OptValue(kgo.ConsumerGroup), with.OptValue(kgo.ConsumerGroup))
	for name, instead := range reserved {
		if grouped && (strings.HasPrefix(name, "OnPartitions") || name == "AutoCommitCallback") {
			continue // a group implies some options; they are checked once the user removes the group
		}
		if !equalOptionValues(plain.OptValue(name), with.OptValue(name)) {
			errs = append(errs, fmt.Errorf("the option %s cannot be set: %s", name, instead))
		}
	}
	return errors.Join(errs...)
}

// wrapGroupOptionError explains an error about group options. kgo rejects them in clientForReadingOptions, whose client
// has no group. Its own text would confuse a user who has set Config.Group.
func wrapGroupOptionError(err error) error {
	for part, instead := range map[string]string{
		"autocommit options": "leave out DisableAutoCommit, AutoCommitCallback and the like: " +
			"the source commits what is done",
		"assigned/revoked/lost": "leave out OnPartitionsAssigned, OnPartitionsRevoked and OnPartitionsLost: " +
			"see Source.Partitions",
	} {
		if strings.Contains(err.Error(), part) {
			return errors.New(instead)
		}
	}
	return err
}

var errOfflineClient = errors.New("this client is only asked for its options")

// clientForReadingOptions returns a client that cannot connect, only to read its options.
func clientForReadingOptions(opts []kgo.Opt) (*kgo.Client, error) {
	for _, o := range opts {
		if o == nil {
			return nil, errors.New("one of Options is nil")
		}
	}
	noDial := func(context.Context, string, string) (net.Conn, error) { return nil, errOfflineClient }
	all := append(append([]kgo.Opt{}, opts...), kgo.DialTLSConfig(nil), kgo.Dialer(noDial), kgo.WithLogger(nil))
	return kgo.NewClient(all...)
}

func equalOptionValues(a, b any) bool {
	x, y := reflect.ValueOf(a), reflect.ValueOf(b)
	if x.IsValid() && y.IsValid() && x.Kind() == reflect.Func && y.Kind() == reflect.Func {
		return x.Pointer() == y.Pointer()
	}
	return reflect.DeepEqual(a, b)
}

// producerOptions configure the client that describes topics and writes dead letters.
// A produce may be canceled, because an extra copy is better than a call that never ends.
func (c Config) producerOptions() []kgo.Opt {
	// The consuming client borrows this client's decompressor.
	defaults := []kgo.Opt{kgo.ClientID("claimonce"), kgo.MaxDecompressBatchBytes(maxDecompressedBytes)}
	return append(append(defaults, c.Options...),
		kgo.SeedBrokers(c.Brokers...), kgo.AllowIdempotentProduceCancellation(), kgo.ProducerLinger(0),
		kgo.RecordPartitioner(kgo.StickyKeyPartitioner(nil)))
}

// maxProduceBytes is the client's limit for one uncompressed record. It is high so that the broker's limit decides.
const maxProduceBytes = 64 << 20

// dataLossRewind is how far the client goes back after a broker lost data at an unknown offset.
// Duplicates are harmless, so it exceeds the client's default of one minute.
const dataLossRewind = 10 * time.Minute

const (
	// fetchMaxWait is short, because a partition that is resumed waits for the fetch under way.
	fetchMaxWait = 500 * time.Millisecond
	// maxFetchBytes bounds the memory that a fetch takes beside Config.MaxBytes.
	maxFetchBytes = 16 << 20
)

// groupOptions are for the client that consumes.
func (s *Source) groupOptions() []kgo.Opt {
	defaults := []kgo.Opt{
		kgo.ClientID("claimonce"), kgo.ConsumeStartOffset(kgo.NewOffset().AtStart()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.FetchMaxWait(fetchMaxWait), kgo.FetchMaxBytes(maxFetchBytes),
	}
	return append(append(defaults, s.cfg.Options...),
		kgo.SeedBrokers(s.cfg.Brokers...), kgo.ConsumerGroup(s.cfg.Group), kgo.ConsumeTopics(s.consumedTopics()...),
		kgo.ConsumeResetOffset(kgo.RewindOffset(dataLossRewind)),
		kgo.WithDecompressor(newDecompressor(s.producer.client)),
		kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll(),
		kgo.KeepControlRecords(), // Only its marker moves the position past the end of a transaction.
		kgo.WithHooks(append(slices.Clone(s.cfg.Hooks), lastBrokerResponseHook{&s.lastPoll})...),
		kgo.OnPartitionsAssigned(s.onAssigned), kgo.OnOffsetsFetched(s.onFetchedOffsets),
		kgo.AdjustFetchOffsetsFn(s.pausePartitionsLackingOffset),
		kgo.OnPartitionsRevoked(s.onRevoked), kgo.OnPartitionsLost(s.onLost))
}
