package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
)

// patience limits the whole setup. AWS needs seconds to create a table, but a dead endpoint must not hang.
const patience = 3 * time.Minute

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:], os.Stdout, os.Stderr)
	stop()
	switch {
	case errors.Is(err, flag.ErrHelp):
		os.Exit(2)
	case err != nil:
		fmt.Fprintln(os.Stderr, "setup:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	opts, err := parse(args, stderr)
	if err != nil {
		return err
	}
	if opts.local {
		return serveLocal(ctx, opts, stdout)
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()

	cfg, err := opts.aws(ctx)
	if err != nil {
		return err
	}
	var found report
	err = ensure(ctx, cfg, opts, &found)
	found.print(stdout) // Show the created resources even after a failure.
	if err != nil {
		return err
	}
	return found.err()
}

func ensure(ctx context.Context, cfg aws.Config, opts options, found *report) error {
	if opts.queue != "" {
		queues := opts.sqs(cfg)
		queue, err := ensureQueues(ctx, queues, opts, found)
		if err != nil {
			return err
		}
		found.queueURL = queue.url
		if opts.topic != "" {
			if err := ensureTopic(ctx, opts.sns(cfg), queues, opts, queue, found); err != nil {
				return err
			}
		}
	}
	if opts.table != "" {
		return ensureTable(ctx, opts.dynamo(cfg), opts.table, found)
	}
	return nil
}
