package main

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/pflag"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/queue"
)

// kafkaFlags say where a Kafka is, and how to reach it.
type kafkaFlags struct {
	brokers          []string
	topic, group     string
	tls              bool
	login, mechanism string
}

func (k *kafkaFlags) flags(f *pflag.FlagSet) {
	f.StringSliceVar(&k.brokers, "brokers", nil, "`addresses` of Kafka brokers, as in kafka-1.example.com:9092")
	f.StringVar(&k.topic, "topic", "", "`name` of the Kafka topic that the consumer receives from")
	f.StringVar(&k.group, "redrive-group", "",
		"consumer `group` that tracks the redrive; default claimonce-redrive-<dead-letter topic>")
	f.BoolVar(&k.tls, "tls", false, "reach Kafka by TLS; --sasl-user needs it unless all brokers are on localhost")
	f.StringVar(&k.login, "sasl-user", "",
		"`name` to sign in to Kafka with; the password is taken from CLAIMONCE_KAFKA_PASSWORD")
	f.StringVar(&k.mechanism, "sasl-mechanism", "PLAIN", "SASL `name`: PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512")
}

func (k *kafkaFlags) check(dead string) error {
	switch {
	case len(k.brokers) == 0:
		return usage("name a Kafka broker with --brokers, as in localhost:9092")
	case dead == "":
		return usage("name the topic of the dead letters with --dead-letters")
	case dead == k.topic:
		return usage("--topic and --dead-letters are both %s", dead)
	case k.login != "" && !k.tls && slices.ContainsFunc(k.brokers, remote):
		return coded{exitUsage, errNeedsTLS}
	}
	return nil
}

func (k *kafkaFlags) access(password string) ([]kgo.Opt, error) {
	opts := []kgo.Opt{}
	if k.tls {
		opts = append(opts, kgo.DialTLS())
	}
	if k.login == "" {
		return opts, nil
	}
	if !k.tls {
		opts = append(opts, kgo.Dialer(dialLocal))
	}
	switch strings.ToUpper(k.mechanism) {
	case "PLAIN":
		return append(opts, kgo.SASL(plain.Auth{User: k.login, Pass: password}.AsMechanism())), nil
	case "SCRAM-SHA-256":
		return append(opts, kgo.SASL(scram.Auth{User: k.login, Pass: password}.AsSha256Mechanism())), nil
	case "SCRAM-SHA-512":
		return append(opts, kgo.SASL(scram.Auth{User: k.login, Pass: password}.AsSha512Mechanism())), nil
	}
	return nil, usage("--sasl-mechanism is %q; it is PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512", k.mechanism)
}

var errNeedsTLS = errors.New("--sasl-user would expose the password on its way to another machine: add --tls")

func remote(address string) bool {
	host, _, err := net.SplitHostPort(address)
	if err != nil { // The port is optional.
		host = strings.Trim(address, "[]")
	}
	return host != "localhost" && !net.ParseIP(host).IsLoopback()
}

// dialLocal checks every connection, because a local broker can name brokers on other machines.
func dialLocal(ctx context.Context, network, address string) (net.Conn, error) {
	dialer := net.Dialer{Timeout: askTime, Control: func(_, resolved string, _ syscall.RawConn) error {
		if remote(resolved) {
			return errNeedsTLS
		}
		return nil
	}}
	return dialer.DialContext(ctx, network, address)
}

// joining is how long a new member of a group waits until it gets anything.
const joining = 15 * time.Second

func (k *kafkaFlags) open(ctx context.Context, a *app, deadTopic string) (*ends, error) {
	opts, err := k.access(a.env("CLAIMONCE_KAFKA_PASSWORD"))
	if err != nil {
		return nil, err
	}
	group := k.group
	if group == "" {
		group = "claimonce-redrive-" + deadTopic
	}
	cfg := kafka.Config{
		Brokers: k.brokers, Group: group, Topics: []string{k.topic}, DeadLetter: deadTopic,
		Options: append(opts, a.kafka...), Logger: a.logger(),
	}
	home, err := kafka.Open(ctx, cfg) // Open reads the topic's retention, which sets the window.
	if err != nil {
		return nil, err
	}
	cfg.Topics, cfg.DeadLetter, cfg.Order, cfg.MaxRecords = []string{deadTopic}, k.topic, kafka.OrderNone, 1<<17
	dead, err := kafka.New(cfg)
	if err != nil {
		return nil, err
	}
	back := func(ctx context.Context, m *queue.Message, _ []string) error {
		return dead.Redrive(ctx, m, k.topic)
	}
	return &ends{name: k.topic, home: home, dead: dead, joins: joining, back: back}, nil
}
