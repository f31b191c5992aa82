package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"strings"

	"github.com/claimonce/claimonce/internal/std/configcheck"
	"github.com/claimonce/claimonce/localstack/internal/queueattrs"
)

const fifoSuffix = ".fifo"

type options struct {
	queue, dlq, table  string
	topic              string
	rawDelivery, local bool
	port               int
	kafka              string // comma-separated topic names
	kafkaPort          int
	region, endpoint   string
	maxReceives        int
}

func parseFlags(args []string, stderr io.Writer) (options, error) {
	var o options
	fs := flag.NewFlagSet("setup", flag.ContinueOnError)
	fs.SetOutput(stderr)
	fs.BoolVar(&o.local, "local", false, "serve SQS and DynamoDB from memory until interrupted, and write "+envFile)
	fs.IntVar(&o.port, "port", 0, "`port` for -local (default: any free port)")
	fs.StringVar(&o.kafka, "kafka", "", "with -local, also serve Kafka with these `topics`, such as mail,mail.dead")
	fs.IntVar(&o.kafkaPort, "kafka-port", 0, "`port` for -kafka (default: any free port)")
	fs.StringVar(&o.queue, "queue", "claimonce-refunds", "`name` of the queue; FIFO if it ends in .fifo, none if empty")
	fs.StringVar(&o.dlq, "dlq", "", "`name` of the dead-letter queue (default: the queue's name plus -dlq)")
	fs.StringVar(&o.table, "table", "claimonce", "`name` of the table; none if empty")
	fs.StringVar(&o.topic, "topic", "", "`name` of an SNS topic that delivers to the queue")
	fs.BoolVar(&o.rawDelivery, "raw", false, "deliver the topic's messages without an SNS envelope")
	fs.StringVar(&o.region, "region", "", "AWS `region` (default: from the environment, or us-east-1)")
	fs.StringVar(&o.endpoint, "endpoint", "", "`URL` of the emulator (default: AWS_ENDPOINT_URL)")
	fs.IntVar(&o.maxReceives, "max-receive-count", queueattrs.MaxReceives,
		"number of receives after which SQS moves a message to the dead-letter queue (1 to 1000)")
	if err := fs.Parse(args); err != nil {
		return options{}, err
	}
	if fs.NArg() > 0 {
		return options{}, fmt.Errorf("unexpected argument %q: all settings are flags, see -help", fs.Arg(0))
	}
	if o.dlq == "" && o.queue != "" {
		name, isFIFO := strings.CutSuffix(o.queue, fifoSuffix)
		o.dlq = name + "-dlq"
		if isFIFO {
			o.dlq += fifoSuffix
		}
	}
	return o, o.validate()
}

// validate checks the flags and reports all problems in a single error.
func (o options) validate() error {
	var p configcheck.Problems
	p.AddIf(o.local && (o.endpoint != "" || o.region != "" || o.topic != ""),
		"-local starts its own server, which has no SNS: omit -endpoint, -region and -topic")
	p.AddIf(o.port != 0 && !o.local, "-port needs -local")
	o.validateKafkaFlags(&p)
	p.AddIf(o.queue == "" && o.table == "" && o.kafka == "", "nothing to do: set -queue, -table or both")
	p.AddIf(o.queue != "" && o.queue == o.dlq,
		"-queue and -dlq are both %q: a queue cannot be its own dead-letter queue",
		o.queue)
	p.AddIf(o.queue != "" && strings.HasSuffix(o.queue, fifoSuffix) != strings.HasSuffix(o.dlq, fifoSuffix),
		"-queue %q and -dlq %q: SQS requires both or neither to end in %s", o.queue, o.dlq, fifoSuffix)
	p.AddIf(o.topic == "" && o.rawDelivery, "-raw applies only to SNS delivery: set -topic as well")
	p.AddIf(o.topic != "" && o.queue == "", "-topic %q needs a queue to deliver to: set -queue as well", o.topic)
	p.AddIf(o.topic != "" && o.queue != "" &&
		strings.HasSuffix(o.topic, fifoSuffix) != strings.HasSuffix(o.queue, fifoSuffix),
		"-topic %q and -queue %q: both or neither must end in %s, or ordering is lost", o.topic, o.queue, fifoSuffix)
	p.AddIf(o.maxReceives < 1 || o.maxReceives > 1000, "-max-receive-count %d: SQS accepts 1 to 1000", o.maxReceives)
	return errors.Join(p...)
}
