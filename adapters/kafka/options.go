package kafka

import (
	"context"
	"errors"
	"fmt"
	"net"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// owned maps each option that the source must control to advice for the user.
func owned() map[string]string {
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
		"TransactionalID":                "the source has no transactions; the ledger prevents duplicate effects",
		"ConsumeResetOffset":             "the source never skips unread records",
		"ConsumeStartOffset": "a partition without a committed offset would begin there at each start, " +
			"and records sent in between would never run; " +
			"give the group its positions before it starts, as with kafka-consumer-groups.sh --reset-offsets",
		"KeepRetryableFetchErrors": "the source retries transient errors itself",
		"WithContext":              "Close ends the source",
		"WithHooks":                "use Config.Hooks",
	}
}

// refuse detects owned options by comparing a client with opts to a default client. Neither makes a call.
func refuse(opts []kgo.Opt, owned map[string]string) error {
	plain, err := idle(nil)
	if err != nil {
		return err
	}
	defer plain.Close()
	with, err := idle(opts)
	if err != nil {
		return fmt.Errorf("options: %w", withoutGroup(err))
	}
	defer with.Close()
	var errs []error
	grouped := !sameValue(plain.OptValue(kgo.ConsumerGroup), with.OptValue(kgo.ConsumerGroup))
	for name, instead := range owned {
		if grouped && (strings.HasPrefix(name, "OnPartitions") || name == "AutoCommitCallback") {
			continue // a group implies some options; they are checked once the user removes the group
		}
		if !sameValue(plain.OptValue(name), with.OptValue(name)) {
			errs = append(errs, fmt.Errorf("the option %s cannot be set: %s", name, instead))
		}
	}
	return errors.Join(errs...)
}

// withoutGroup explains an error about group options. It comes from the second client, which joins no group.
func withoutGroup(err error) error {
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

var errIdle = errors.New("this client is only asked for its options")

func idle(opts []kgo.Opt) (*kgo.Client, error) {
	for _, o := range opts {
		if o == nil {
			return nil, errors.New("one of Options is nil")
		}
	}
	refuse := func(context.Context, string, string) (net.Conn, error) { return nil, errIdle }
	all := append(append([]kgo.Opt{}, opts...), kgo.DialTLSConfig(nil), kgo.Dialer(refuse), kgo.WithLogger(nil))
	return kgo.NewClient(all...)
}

func sameValue(a, b any) bool {
	x, y := reflect.ValueOf(a), reflect.ValueOf(b)
	if x.IsValid() && y.IsValid() && x.Kind() == reflect.Func && y.Kind() == reflect.Func {
		return x.Pointer() == y.Pointer()
	}
	return reflect.DeepEqual(a, b)
}

// sideOptions configure the client that describes topics and writes dead letters.
// A produce may be cancelled, because an extra copy is better than a call that never ends.
func (c Config) sideOptions() []kgo.Opt {
	// The consuming client borrows this client's decompressor.
	defaults := []kgo.Opt{kgo.ClientID("claimonce"), kgo.MaxDecompressBatchBytes(largestBatch)}
	return append(append(defaults, c.Options...),
		kgo.SeedBrokers(c.Brokers...), kgo.AllowIdempotentProduceCancellation(), kgo.ProducerLinger(0),
		kgo.RecordPartitioner(kgo.StickyKeyPartitioner(nil)))
}

// largestProduce is the client's limit for one uncompressed record. It is high so that the broker's limit decides.
const largestProduce = 64 << 20

// rewind is how far the client goes back after a broker lost data at an unknown offset.
// Duplicates are harmless, so it exceeds the client's default of one minute.
const rewind = 10 * time.Minute

// groupOptions are for the client that consumes.
func (s *Source) groupOptions() []kgo.Opt {
	defaults := []kgo.Opt{
		kgo.ClientID("claimonce"), kgo.ConsumeStartOffset(kgo.NewOffset().AtStart()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.FetchMaxWait(500 * time.Millisecond), // a partition that is resumed waits for the fetch under way
		kgo.FetchMaxBytes(16 << 20),
	}
	return append(append(defaults, s.cfg.Options...),
		kgo.SeedBrokers(s.cfg.Brokers...), kgo.ConsumerGroup(s.cfg.Group), kgo.ConsumeTopics(s.consumed()...),
		kgo.ConsumeResetOffset(kgo.RewindOffset(rewind)), kgo.WithDecompressor(newDecompressor(s.side.client)),
		kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll(),
		kgo.WithHooks(append(slices.Clone(s.cfg.Hooks), pollHook{&s.lastPoll})...),
		kgo.OnPartitionsAssigned(s.assigned), kgo.OnOffsetsFetched(s.fetchedOffsets),
		kgo.OnPartitionsRevoked(s.revoked), kgo.OnPartitionsLost(s.lost))
}
