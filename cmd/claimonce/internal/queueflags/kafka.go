package queueflags

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/ops/admin"
	"github.com/claimonce/claimonce/ops/admin/kafkaadmin"
)

// KafkaFlags says where a topic is and how to sign in.
type KafkaFlags struct {
	Brokers                       []string
	Topics                        []string
	RenamedTopics                 []string // each as old=new
	Group, RedriveGroup           string
	TLS                           bool
	User, Password, SASLMechanism string
	ExtraOpts                     []kgo.Opt // tests set a dialer
}

// ErrNeedsTLS means that a password would leave this machine unencrypted.
var ErrNeedsTLS = errors.New("--sasl-user would expose the password on its way to another machine: add --tls")

// Validate finds missing and unsafe flags.
func (k *KafkaFlags) Validate(deadLetters string) error {
	switch {
	case len(k.Brokers) == 0: // ValidateConnection says so.
	case deadLetters == "":
		return errors.New("name the dead-letter topic with --dead-letters")
	case slices.Contains(k.Topics, deadLetters):
		return fmt.Errorf("--topic and --dead-letters are both %s; they must differ", deadLetters)
	case slices.Contains(k.Topics, ""):
		return errors.New("--topic has an empty name; write several as in orders.eu,orders.us")
	}
	for old, now := range k.renamedTopicMap() {
		if old == "" || slices.Contains(k.Topics, old) || !slices.Contains(k.Topics, now) {
			return errors.New("write --renamed-topic as old=new, and name only the new topic in --topic")
		}
	}
	return k.ValidateConnection()
}

// renamedTopicMap maps the old name of each renamed topic to the new one.
func (k *KafkaFlags) renamedTopicMap() map[string]string {
	all := map[string]string{}
	for _, pair := range k.RenamedTopics {
		old, now, _ := strings.Cut(pair, "=")
		all[old] = now
	}
	return all
}

// ValidateConnection is the part of Validate that is about reaching the brokers.
func (k *KafkaFlags) ValidateConnection() error {
	switch {
	case len(k.Brokers) == 0:
		return errors.New("name a Kafka broker with --brokers, as in localhost:9092")
	case k.User != "" && k.sasl() == nil:
		return fmt.Errorf("--sasl-mechanism is %q; use PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512", k.SASLMechanism)
	case k.User != "" && !k.TLS && slices.ContainsFunc(k.Brokers, isRemoteAddress):
		return ErrNeedsTLS
	}
	return nil
}

// NewClient returns a client without a consumer group. Call ValidateConnection first.
func (k *KafkaFlags) NewClient() (*kgo.Client, error) {
	opts := append(k.clientOptions(), kgo.SeedBrokers(k.Brokers...), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.AllowIdempotentProduceCancellation())
	return kgo.NewClient(opts...)
}

// KafkaConfig returns the configuration of the worker's source, in the given group. Call Validate first.
func (s *WorkerSettings) KafkaConfig(group string) kafka.Config {
	return kafka.Config{
		Brokers: s.Kafka.Brokers, Group: group, DeadLetter: s.DeadLetterQueue, MoreTopics: s.Kafka.Topics[1:],
		Options: s.Kafka.clientOptions(),
	}
}

func (s *WorkerSettings) kafkaQueue(logger *slog.Logger) admin.Queue {
	cfg := s.KafkaConfig(s.Kafka.Group)
	cfg.Logger = logger
	return kafkaadmin.Queue{
		Topic: s.Kafka.Topics[0], Config: cfg, RenamedTopics: s.Kafka.renamedTopicMap(),
		RedriveGroup: s.Kafka.RedriveGroup,
	}
}

func (k *KafkaFlags) clientOptions() (opts []kgo.Opt) {
	if k.TLS {
		opts = append(opts, kgo.DialTLS())
	} else if k.User != "" {
		opts = append(opts, kgo.Dialer(dialLocalOnly))
	}
	if k.User != "" {
		opts = append(opts, k.sasl())
	}
	return append(opts, k.ExtraOpts...)
}

func (k *KafkaFlags) sasl() kgo.Opt {
	switch strings.ToUpper(k.SASLMechanism) {
	case "", "PLAIN":
		return kgo.SASL(plain.Auth{User: k.User, Pass: k.Password}.AsMechanism())
	case "SCRAM-SHA-256":
		return kgo.SASL(scram.Auth{User: k.User, Pass: k.Password}.AsSha256Mechanism())
	case "SCRAM-SHA-512":
		return kgo.SASL(scram.Auth{User: k.User, Pass: k.Password}.AsSha512Mechanism())
	}
	return nil
}

func isRemoteAddress(address string) bool {
	host, _, err := net.SplitHostPort(address)
	if err != nil { // The port is optional.
		host = strings.Trim(address, "[]")
	}
	return host != "localhost" && !net.ParseIP(host).IsLoopback()
}

// dialLocalOnly checks every connection, because a local broker can name brokers on other machines.
func dialLocalOnly(ctx context.Context, network, address string) (net.Conn, error) {
	dialer := net.Dialer{Timeout: 10 * time.Second, Control: func(_, resolved string, _ syscall.RawConn) error {
		if isRemoteAddress(resolved) {
			return ErrNeedsTLS
		}
		return nil
	}}
	return dialer.DialContext(ctx, network, address)
}
