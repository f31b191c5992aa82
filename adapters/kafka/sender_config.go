package kafka

import (
	"errors"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/internal/setting"
	"github.com/claimonce/claimonce/queue"
)

// A [Sender] sets these headers in addition to those named in [SenderConfig].
const (
	HeaderOperationKey = "Operation-Key"       // key of the sending operation
	HeaderReplayed     = "Idempotent-Replayed" // "true", or absent
)

// SenderConfig holds the settings of a [Sender]. Brokers is required. For the others, zero means the default.
// Use the header names that the receiving consumer expects.
type SenderConfig struct {
	// Brokers are the bootstrap addresses, such as kafka-1.example.com:9092.
	Brokers []string

	// KeyAttribute names the header of the message's key. Default "Idempotency-Key".
	KeyAttribute string
	// TenantAttribute names the header for the operation's tenant, if it has one. The default is "Tenant".
	TenantAttribute string
	// CreatedAtAttribute names the header for the creation time, in RFC 3339. The default is "Operation-Created-At".
	CreatedAtAttribute string

	// MaxBytes limits a message's size before compression. Set it to the smallest max.message.bytes of the topics.
	// The default is 1,000,000, which fits Kafka's default.
	MaxBytes int

	// Options configure the client: TLS, SASL, compression, hooks and so on.
	// [NewSender] refuses options that the sender must set itself.
	Options []kgo.Opt
}

// ownRoom is reserved for the sender's headers and the record's framing.
const ownRoom = 4 << 10

func (c SenderConfig) withDefaults() SenderConfig {
	if c.KeyAttribute == "" {
		c.KeyAttribute = "Idempotency-Key"
	}
	if c.TenantAttribute == "" {
		c.TenantAttribute = queue.DefaultTenantAttribute
	}
	if c.CreatedAtAttribute == "" {
		c.CreatedAtAttribute = "Operation-Created-At"
	}
	if c.MaxBytes == 0 {
		c.MaxBytes = 1_000_000
	}
	c.Brokers, c.Options = slices.Clone(c.Brokers), slices.Clone(c.Options)
	return c
}

// reserved are the names that a sender sets itself.
func (c SenderConfig) reserved() []string {
	return []string{c.KeyAttribute, c.TenantAttribute, c.CreatedAtAttribute, HeaderOperationKey, HeaderReplayed}
}

func (c SenderConfig) validate() error {
	var p setting.Problems
	p.If(len(c.Brokers) == 0, "Brokers is empty; give at least one address, such as localhost:9092")
	p.If(c.MaxBytes < 2*ownRoom || c.MaxBytes > largestProduce,
		"MaxBytes is %d; it must be from %d to %d (0 means the default)", c.MaxBytes, 2*ownRoom, largestProduce)
	seen := map[string]bool{}
	for _, name := range c.reserved() {
		why, low := badName(name), strings.ToLower(name)
		p.If(why != "", "the header's name %q %s", name, why)
		p.If(seen[low], "%q names two headers; "+
			"KeyAttribute, TenantAttribute and CreatedAtAttribute must differ from each other, from %s and from %s",
			name, HeaderOperationKey, HeaderReplayed)
		seen[low] = true
	}
	return errors.Join(p...)
}

// senderOwns maps each option that the sender must control to advice for the user.
func senderOwns() map[string]string {
	const (
		consumes = "the sender consumes nothing"
		topic    = "set the topic in Outgoing.To"
		size     = "use SenderConfig.MaxBytes"
	)
	return map[string]string{
		"SeedBrokers":                    "use SenderConfig.Brokers",
		"RequiredAcks":                   "a message counts as sent when all in-sync replicas have it",
		"DefaultProduceTopic":            topic,
		"DefaultProduceTopicAlways":      topic,
		"ProducerBatchMaxBytes":          size,
		"ProducerBatchMaxBytesFn":        size,
		"ManualFlushing":                 "messages leave at once",
		"StopProducerOnDataLossDetected": "the sender would send nothing more",
		"TransactionalID":                "the sender has no transactions; its messages take effect once by their keys",
		"ConsumerGroup":                  consumes, "ShareGroup": consumes, "ConsumeTopics": consumes,
		"ConsumeRegex": consumes, "ConsumePartitions": consumes,
	}
}

// options allow cancelling a produce. A duplicate with the same key is better than a call that never ends.
func (c SenderConfig) options() []kgo.Opt {
	return append(append([]kgo.Opt{kgo.ClientID("claimonce"), kgo.ProducerLinger(0)}, c.Options...),
		kgo.SeedBrokers(c.Brokers...), kgo.AllowIdempotentProduceCancellation(),
		kgo.ProducerBatchMaxBytes(int32(c.MaxBytes))) //nolint:gosec // validate bounds it
}
