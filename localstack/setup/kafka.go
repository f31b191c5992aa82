package main

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/claimonce/claimonce/internal/setting"
)

// partitions are enough to watch a few workers share a topic.
const partitions = 3

// serveKafka starts a broker on 127.0.0.1 that keeps the topics of -kafka in memory.
func serveKafka(o options) (*kfake.Cluster, error) {
	broker, err := kfake.NewCluster(kfake.Ports(o.kafkaPort), kfake.SeedTopics(partitions, o.kafkaTopics()...))
	if err != nil {
		return nil, fmt.Errorf("starting Kafka: %w; if the port is taken, give another -kafka-port", err)
	}
	return broker, nil
}

// kafkaTopic refuses a leading -, which is the next flag if the list was left out.
var kafkaTopic = regexp.MustCompile(`^[a-zA-Z0-9._][a-zA-Z0-9._-]{0,248}$`)

func (o options) checkKafka(p *setting.Problems) {
	p.If(o.kafka != "" && !o.local, "-kafka needs -local; on a real Kafka, create topics with your usual tool")
	p.If(o.kafkaPort != 0 && o.kafka == "", "-kafka-port needs -kafka")
	topics := o.kafkaTopics()
	for i, name := range topics {
		p.If(!kafkaTopic.MatchString(name), "-kafka has %q; give it a list of topics, as in mail,mail.dead", name)
		p.If(slices.Contains(topics[:i], name), "-kafka names the topic %s twice", name)
	}
}

func (o options) kafkaTopics() []string {
	if o.kafka == "" {
		return nil
	}
	return strings.Split(o.kafka, ",")
}
