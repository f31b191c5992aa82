// Package stage gives the examples a queue, a table and a payment provider: in-process, unless flags name others.
package stage

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/killpoint"
	"github.com/claimonce/claimonce/internal/testkit/psp"
	"github.com/claimonce/claimonce/store/dynamo"
)

// Options are the flags that all examples have.
type Options struct {
	Queue, Table, Own, Replies, Provider string
}

// An Example is a worker and the settings of its demonstration.
type Example struct {
	Name     string
	Flags    func(*flag.FlagSet) // adds the example's own flags; may be nil
	Worker   func(context.Context, *Stage) (*consumer.Consumer, error)
	Provider psp.Kind  // empty means no provider
	Messages []Message // sent only to an in-process queue
}

// Run reads the flags in args, opens the stage and runs the worker.
func (e Example) Run(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	o, err := e.parse(args, stderr)
	if err != nil {
		return err
	}
	s, err := Open(ctx, o, e.Provider)
	if err != nil {
		return err
	}
	w, err := e.Worker(ctx, s)
	if err != nil {
		return err
	}
	return s.Run(ctx, w, e.Messages, stdout)
}

// parse reads the [Options] from args.
func (e Example) parse(args []string, stderr io.Writer) (Options, error) {
	var o Options
	fs := flag.NewFlagSet(e.Name, flag.ContinueOnError)
	fs.SetOutput(stderr)
	fs.StringVar(&o.Queue, "queue", "", "URL of the SQS queue; empty: everything is in this process, "+
		"with some messages to show it. Endpoint and credentials are the AWS SDK's usual ones")
	fs.StringVar(&o.Table, "table", "claimonce", "DynamoDB table of the records")
	fs.StringVar(&o.Own, "own", "entries", "DynamoDB table of the application's own, with a row for each effect")
	fs.StringVar(&o.Replies, "replies", "", "URL of the SQS queue for outgoing messages")
	fs.StringVar(&o.Provider, "provider", "", "URL of the payment provider; see examples/provider")
	if e.Flags != nil {
		e.Flags(fs)
	}
	err := fs.Parse(args)
	if err == nil && fs.NArg() > 0 {
		err = fmt.Errorf("unexpected argument %q; all settings are flags, see -help", fs.Arg(0))
	}
	return o, err
}

// Main is the main function of an example: run until it is done, or told to stop.
func Main(name string, run func(ctx context.Context, args []string, stdout, stderr io.Writer) error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	switch err := run(ctx, os.Args[1:], os.Stdout, os.Stderr); {
	case errors.Is(err, flag.ErrHelp):
		os.Exit(2)
	case err != nil:
		fmt.Fprintln(os.Stderr, name+":", err)
		os.Exit(1)
	}
}

// Payments returns sample requests, some of whose references make the provider fail.
func Payments() []Message {
	return []Message{
		{Key: "order-1", Body: `{"reference":"inv-1","amount":"120.00","currency":"EUR"}`},
		{Key: "order-1", Body: `{"reference":"inv-1","amount":"120.00","currency":"EUR"}`},
		{Key: "order-2", Body: `{"reference":"inv-2-timeout","amount":"75.10","currency":"EUR"}`},
		{Key: "order-3", Body: `{"reference":"inv-3-lost","amount":"9.99","currency":"EUR"}`},
		{Key: "order-4", Body: `{"reference":"inv-4-declined","amount":"1.00","currency":"EUR"}`},
		{Key: "order-5", Body: `{"reference":"inv-5-down","amount":"33.00","currency":"EUR"}`},
		{Key: "order-6", Body: `{"reference":"inv-6-late","amount":"48.20","currency":"EUR"}`},
	}
}

// Stage names the resources that an example's worker opens.
type Stage struct {
	Queue    string      // URL of the queue of requests
	Replies  string      // URL of the queue of outgoing messages
	Table    string      // of the records
	Own      string      // table of the application's own
	Provider *psp.Client // of payments

	kill  *killpoint.Killer
	local *local // nil with external servers
}

// clientTimeout is how long a worker waits for the provider. It is long enough for a busy machine, and well below the
// delay of a late request.
const clientTimeout = time.Second

// Settle is the time to pass to reconcile.LookUp: the client's timeout, the provider's longest delay and a margin.
const Settle = clientTimeout + psp.DefaultHold + time.Second

// Open finds the parts. If no flag names a queue, it creates them in this process and points the SDK's environment at
// them, so [sqs.Queue] and [dynamo.Table] work as on AWS. An empty kind means no provider.
func Open(ctx context.Context, o Options, kind psp.Kind) (*Stage, error) {
	kill, err := killpoint.FromEnv()
	if err != nil {
		return nil, err
	}
	s := &Stage{Queue: o.Queue, Replies: o.Replies, Table: o.Table, Own: o.Own, kill: kill}
	if o.Queue == "" {
		if s.local, err = openLocal(ctx, o, kind); err != nil {
			return nil, err
		}
		s.Queue, s.Replies, o.Provider = s.local.queue, s.local.replies, s.local.provider
	}
	s.Provider = psp.NewClient(o.Provider, clientTimeout, kill.Transport(http.DefaultTransport))
	return s, nil
}

// Rehearse sets the Source, Store and Handler of cfg for the demonstration. In your own worker, set them directly.
// It shortens minutes to seconds, adds points where a test can kill the worker, and detects the demonstration's end.
func Rehearse[T, R any](
	s *Stage, queue *sqs.Source, store *dynamo.Store,
	handler func(context.Context, *dedupe.Operation, T) (R, error), cfg consumer.Config,
) consumer.Config {
	if cfg.Ledger.Sender != nil {
		cfg.Ledger.Sender = s.kill.Sender(cfg.Ledger.Sender)
	}
	cfg.Source, cfg.Store = s.kill.Source(queue), s.kill.Store(store)
	cfg.Handler = consumer.JSON(killpoint.Handler(s.kill, handler))
	cfg = Quick(cfg)
	cfg.Ledger.AttemptBound = 5
	cfg.Observe = func(_ context.Context, e consumer.Event) {
		if s.local != nil {
			s.local.seen(e)
		}
	}
	return cfg
}

// Running is printed once the worker runs and can shut down cleanly on SIGTERM.
const Running = "running"

// Run runs a consumer until ctx ends. With in-process servers, it stops once the demo's messages are settled.
func (s *Stage) Run(ctx context.Context, w *consumer.Consumer, demo []Message, stdout io.Writer) error {
	if s.local == nil {
		fmt.Fprintln(stdout, Running)
		return w.Run(ctx)
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	ran := make(chan error, 1)
	go func() {
		defer stop() // if it ends early, nothing is shown any more
		ran <- w.Run(ctx)
	}()
	shown := s.local.show(ctx, demo, stdout)
	stop()
	if err := <-ran; err != nil {
		return err
	}
	return errors.Join(shown, s.local.close())
}
