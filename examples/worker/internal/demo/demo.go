// Package demo drives examples/worker. It sets up a queue and a table, sends refund requests, runs the worker, and
// compares the records with the provider's ledger.
package demo

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"
)

// Main reads the flags and runs the worker until it has handled all requests. It exits if the run fails.
func Main(build Builder) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	err := mainE(ctx, build, os.Args[1:], os.Stdout, os.Stderr)
	switch {
	case errors.Is(err, flag.ErrHelp):
		os.Exit(2)
	case err != nil:
		fmt.Fprintln(os.Stderr, "worker:", err)
		os.Exit(1)
	}
}

// options are the command's flags.
type options struct {
	source, store   string
	queueURL, table string
	brokers         string
	input           string
	workers         int
	json, log       bool
	label           string
	ledger          string
	fifo, sns       bool
}

// validate refuses flags that contradict each other.
func (o options) validate() error {
	switch {
	case (o.fifo || o.sns) && o.source != "sqs":
		return fmt.Errorf("-fifo and -sns ask for an SQS queue, but -source is %q; leave one out", o.source)
	case o.brokers != "" && o.source != "kafka":
		return fmt.Errorf("-brokers names a Kafka, but -source is %q; use -source kafka with it", o.source)
	case o.queueURL != "" && o.source != "sqs":
		return fmt.Errorf("-queue-url names an SQS queue, but -source is %q; leave one out", o.source)
	case o.queueURL != "" && strings.HasSuffix(o.queueURL, fifoSuffix) != o.fifo:
		return fmt.Errorf("-queue-url %s: use -fifo if and only if the name ends in %s", o.queueURL, fifoSuffix)
	case o.ledger != "" && (o.store == "memory" || o.table == "" && !endpointSet("DYNAMODB")):
		return errors.New("-ledger keeps the provider's refunds between runs, but the records end with this process: " +
			"a second run would pay again; use -table or AWS_ENDPOINT_URL with it")
	}
	return nil
}

func mainE(ctx context.Context, build Builder, args []string, stdout, stderr io.Writer) error {
	var o options
	fs := flag.NewFlagSet("worker", flag.ContinueOnError)
	fs.SetOutput(stderr)
	fs.StringVar(&o.source, "source", "sqs", "where messages come from: sqs, kafka, or memory")
	fs.StringVar(&o.store, "store", "dynamo", "where records are kept: dynamo, or memory")
	fs.StringVar(&o.queueURL, "queue-url", "",
		"`URL` of the SQS queue (default: claimonce-refunds at AWS_ENDPOINT_URL, or else a queue in this process)")
	fs.StringVar(&o.brokers, "brokers", "", "Kafka `addresses`, such as a:9092,b:9092; missing topics are created\n"+
		"(default: KAFKA_BROKERS, or else a broker in this process)")
	fs.StringVar(&o.table, "table", "",
		"`name` of the DynamoDB table (default: claimonce at AWS_ENDPOINT_URL, or else a table in this process)")
	fs.StringVar(&o.input, "input", "", "`file` of requests, one JSON object per line (default: the bundled file)")
	fs.IntVar(&o.workers, "workers", 0, "`number` of handlers that run at a time (default 16)")
	fs.BoolVar(&o.fifo, "fifo", false, "use an SQS FIFO queue, by default claimonce-refunds.fifo")
	fs.BoolVar(&o.sns, "sns", false, "wrap each message in an SNS envelope")
	fs.BoolVar(&o.json, "json", false, "print the summary as one line of JSON")
	fs.BoolVar(&o.log, "log", false, "show the worker's log instead of the progress")
	fs.StringVar(&o.label, "run", "",
		"`label` to append to every key; repeat a label to make every request a duplicate (default: random)")
	fs.StringVar(&o.ledger, "ledger", "", "`file` in which the provider keeps its refunds between runs")
	if err := fs.Parse(args); err != nil {
		return err
	}
	if fs.NArg() > 0 {
		return fmt.Errorf("unexpected argument %q; all settings are flags, see -help", fs.Arg(0))
	}
	return run(ctx, build, o, stdout, stderr)
}
