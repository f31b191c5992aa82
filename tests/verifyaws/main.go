package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"regexp"
	"strings"
	"syscall"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/feature/ec2/imds"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	dtypes "github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	"github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/internal/aws/awsclient"
)

func main() {
	// The cleanup must still run if the terminal closes, or if Ctrl-C also ends a program that reads the output.
	signal.Ignore(syscall.SIGHUP, syscall.SIGPIPE)
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // Let a second interrupt abort the cleanup.
	err := run(ctx, os.Args[1:], os.Stdin, os.Stdout, os.Stderr)
	stop()
	switch {
	case errors.Is(err, flag.ErrHelp):
		os.Exit(2)
	case err != nil:
		fmt.Fprintln(os.Stderr, "verifyaws:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) error {
	opts, err := parseFlags(args, stderr)
	if err != nil {
		return err
	}
	list, err := loadKnownFailures(opts.known)
	if err != nil {
		return err
	}
	cfg, err := opts.awsConfig(ctx)
	if err != nil {
		return err
	}
	s, d := opts.clients(cfg)
	on := findServicesOnAWS(s, d)
	checks := checklist{facts: allFacts(), expectedFailures: list}
	if err := errors.Join(checkProfileNotOverridden(on), rejectCriticalExcuses(checks, on)); err != nil {
		return err
	}
	printPlan(stdout, opts, s, d)
	if !opts.yes && !askToProceed(ctx, stdin, stdout) {
		return errors.New("nothing was created: answer yes or pass -yes to proceed")
	}
	if opts.library {
		dir, err := os.MkdirTemp("", "verifyaws")
		if err != nil {
			return err
		}
		defer func() { _ = os.RemoveAll(dir) }() // Leftover binaries are harmless.
		fmt.Fprintln(stdout, "Building the test suites and the example worker.")
		programs := libraryPrograms{dir: dir, env: childEnvironment(opts.endpoint, cfg.Region)}
		checks.library, err = programs.build(ctx)
		if err != nil {
			return err
		}
	}
	return runChecksAndCleanUp(ctx, opts, checks, s, d, stdout)
}

// An estimate tells the user what to expect from a run.
type estimate struct {
	tables, queues int // upper limits
	usd            float64
	duration       string
}

func (o options) estimate() estimate {
	if o.library {
		return estimate{tables: 7, queues: 400, usd: 0.10, duration: "10 to 25 minutes"}
	}
	return estimate{tables: 1, queues: 80, usd: 0.01, duration: "a minute or two"}
}

// printPlan takes each destination from its client, because the environment may redirect only one of the services.
func printPlan(stdout io.Writer, o options, s *sqs.Client, d *dynamodb.Client) {
	where := func(endpoint *string) string {
		return cmp.Or(aws.ToString(endpoint), "AWS, using your current credentials")
	}
	e := o.estimate()
	fmt.Fprintf(stdout, "This creates the following resources in %s, all named %s…\n", s.Options().Region, o.prefix)
	fmt.Fprintf(stdout, "  on-demand DynamoDB tables: %d on %s\n", e.tables, where(d.Options().BaseEndpoint))
	fmt.Fprintf(stdout, "  SQS queues: up to %d on %s\n", e.queues, where(s.Options().BaseEndpoint))
	fmt.Fprintf(stdout, "We estimate that on AWS the run takes %s and costs less than %.2f USD.\n", e.duration, e.usd)
	fmt.Fprint(stdout, "Everything that it creates is deleted at the end")
	if o.keep {
		fmt.Fprint(stdout, " by default, but -keep disables that for this run")
	}
	fmt.Fprintln(stdout, ".")
}

func askToProceed(ctx context.Context, stdin io.Reader, stdout io.Writer) bool {
	fmt.Fprint(stdout, "Continue? [yes/no] ")
	answer := make(chan string, 1)
	go func() { // A read from the terminal cannot be canceled.
		line, _ := bufio.NewReader(stdin).ReadString('\n')
		answer <- line
	}()
	select {
	case line := <-answer:
		return strings.EqualFold(strings.TrimSpace(line), "yes")
	case <-ctx.Done():
		return false
	}
}

// A checklist is everything that a run checks.
type checklist struct {
	facts            []awsFact
	expectedFailures knownFailures // facts that are known not to hold on the server
	library          []libraryCheck
}

// runChecksAndCleanUp runs the checks and then cleans up, even if they fail or are interrupted.
func runChecksAndCleanUp(
	ctx context.Context, o options, c checklist, s *sqs.Client, d *dynamodb.Client, stdout io.Writer,
) error {
	// Ask the clients, because a flag, a variable or a profile can each redirect a service.
	onAWS := s.Options().BaseEndpoint == nil && d.Options().BaseEndpoint == nil
	w := newAWSEnv(s, d, o.prefix, onAWS)
	if err := w.checkReachable(ctx); err != nil {
		return err
	}
	if len(c.library) > 0 {
		if err := w.checkListable(ctx); err != nil {
			return err
		}
	}
	fmt.Fprintf(stdout, "The names of this run's queues and tables begin with %s\n", w.prefix)
	verdicts := checkAllFacts(ctx, w, c)
	failed := checkLibrary(ctx, w, c.library, stdout)
	// Print the results first, because the cleanup is slow and a second interrupt aborts it.
	printReport(stdout, verdicts)
	if len(c.library) > 0 && ctx.Err() == nil {
		printLibrarySummary(stdout, onAWS, len(c.library), len(failed))
	}
	blocker := releaseBlocker(verdicts, findServicesOnAWS(s, d))
	if blocker != nil {
		fmt.Fprintln(stdout, blocker)
	}
	left := w.cleanUpUnlessKept(ctx, o.keep, stdout)
	switch {
	case left != nil:
		return fmt.Errorf("cleanup failed; manually delete the queues and tables whose names begin with %s\n%w",
			w.prefix, left)
	case blocker != nil:
		return blocker
	case ctx.Err() != nil && o.keep:
		return errors.New("interrupted; the created resources were kept")
	case ctx.Err() != nil:
		return errors.New("interrupted; the created resources were deleted")
	case len(failed) > 0:
		return fmt.Errorf("%s failed; search the output for FAILED", strings.Join(failed, " and "))
	case !allVerdictsAcceptable(verdicts):
		return errors.New("not all facts were confirmed; see tests/verifyaws/README.md for what relies on each")
	}
	return nil
}

type options struct {
	endpoint, region, prefix, known string
	library, keep, yes              bool
}

func parseFlags(args []string, stderr io.Writer) (options, error) {
	var o options
	fs := flag.NewFlagSet("verifyaws", flag.ContinueOnError)
	fs.SetOutput(stderr)
	fs.StringVar(&o.endpoint, "endpoint", "",
		"`URL` of a server to use instead of AWS (default: AWS_ENDPOINT_URL, if set)")
	fs.StringVar(&o.region, "region", "",
		"AWS `region` (default: from the environment, or us-east-1 with a custom endpoint)")
	fs.StringVar(&o.prefix, "prefix", "claimonce-verify-", "name `prefix` for the created tables and queues")
	fs.StringVar(&o.known, "known", "",
		"`file` listing the facts known not to hold on this server, with one ID and reason per line")
	fs.BoolVar(&o.library, "library", false, "also run the SQS and store test suites and the example worker")
	fs.BoolVar(&o.keep, "keep", false, "do not delete the tables and the queues at the end")
	fs.BoolVar(&o.yes, "yes", false, "do not ask for confirmation before creating resources")
	if err := fs.Parse(args); err != nil {
		return options{}, err
	}
	if fs.NArg() > 0 {
		return options{}, fmt.Errorf("unexpected argument %q: all settings are flags, see -help", fs.Arg(0))
	}
	return o, o.validate()
}

// prefixPattern limits the prefix so that generated queue names fit within the SQS limit of 80 characters.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/APIReference/API_CreateQueue.html
const prefixPattern = `^[A-Za-z0-9_-]{1,40}$`

func (o options) validate() error {
	if !regexp.MustCompile(prefixPattern).MatchString(o.prefix) {
		return fmt.Errorf("-prefix %q: must be 1 to 40 characters from A-Z a-z 0-9 _ -", o.prefix)
	}
	return nil
}

// hasCustomEndpoint reports whether a flag or an environment variable names an endpoint.
func (o options) hasCustomEndpoint() bool {
	for _, name := range []string{"AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_SQS", "AWS_ENDPOINT_URL_DYNAMODB"} {
		if os.Getenv(name) != "" {
			return true
		}
	}
	return o.endpoint != ""
}

func (o options) awsConfig(ctx context.Context) (aws.Config, error) {
	var load []func(*config.LoadOptions) error
	if o.region != "" {
		load = append(load, config.WithRegion(o.region))
	}
	if o.hasCustomEndpoint() { // Outside EC2, looking for an instance role takes several seconds.
		load = append(load, config.WithEC2IMDSClientEnableState(imds.ClientDisabled))
	}
	cfg, err := config.LoadDefaultConfig(ctx, load...)
	if err != nil {
		return aws.Config{}, fmt.Errorf("loading the AWS configuration: %w", err)
	}
	if cfg.Region == "" {
		if !o.hasCustomEndpoint() {
			return aws.Config{}, errors.New("no region: set AWS_REGION or pass -region")
		}
		cfg.Region = "us-east-1"
	}
	if _, err := cfg.Credentials.Retrieve(ctx); err != nil {
		return aws.Config{}, fmt.Errorf("no credentials: set AWS_PROFILE, or sign in with the AWS CLI; "+
			"for a local server, export AWS_ACCESS_KEY_ID=test AWS_SECRET_ACCESS_KEY=test: %w", err)
	}
	return cfg, nil
}

// checkProfileNotOverridden keeps the run out of an account that the user did not choose. The SDK prefers an exported
// access key or web identity token to AWS_PROFILE, and either is easily left over in a shell.
func checkProfileNotOverridden(on servicesOnAWS) error {
	if !on.sqs && !on.dynamo {
		return nil
	}
	env, err := config.NewEnvConfig()
	if err != nil {
		return fmt.Errorf("loading the AWS configuration: %w", err)
	}
	if env.SharedConfigProfile != "" && env.Credentials.HasKeys() {
		return errors.New("AWS_ACCESS_KEY_ID would override AWS_PROFILE, and may belong to another account: " +
			"unset one of them")
	}
	if env.SharedConfigProfile != "" && env.WebIdentityTokenFilePath != "" {
		return errors.New("AWS_WEB_IDENTITY_TOKEN_FILE would override AWS_PROFILE, " +
			"and may belong to another account: unset one of them")
	}
	return nil
}

// maxTries is the maximum number of attempts per call. New accounts get throttled when they create many queues at once.
const maxTries = 6

// clients returns SQS and DynamoDB clients that use the same HTTP client as the adapter and the store. The -endpoint
// flag is applied to each client rather than to cfg, where AWS_ENDPOINT_URL_SQS would override it.
func (o options) clients(cfg aws.Config) (*sqs.Client, *dynamodb.Client) {
	s := sqs.NewFromConfig(cfg, func(client *sqs.Options) {
		client.HTTPClient = awsclient.NewBufferingHTTPClient(client.HTTPClient)
		client.RetryMaxAttempts = maxTries
		if o.endpoint != "" {
			client.BaseEndpoint = &o.endpoint
		}
	})
	d := dynamodb.NewFromConfig(cfg, func(client *dynamodb.Options) {
		client.HTTPClient = awsclient.NewBufferingHTTPClient(client.HTTPClient)
		client.RetryMaxAttempts = maxTries
		if o.endpoint != "" {
			client.BaseEndpoint = &o.endpoint
		}
	})
	return s, d
}

// reachTimeout keeps a dead endpoint from hanging the run.
const reachTimeout = 20 * time.Second

// checkReachable probes both services by looking up a nonexistent resource before anything is created. That way, a
// wrong endpoint, bad credentials or missing permissions are reported once rather than by every check.
func (e *awsEnv) checkReachable(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, reachTimeout)
	defer cancel()
	name := e.uniqueName()
	_, err := e.sqs.GetQueueUrl(ctx, &sqs.GetQueueUrlInput{QueueName: &name})
	if code := errorCode(err); err != nil && code != "QueueDoesNotExist" && code != "NonExistentQueue" {
		return fmt.Errorf("cannot access SQS, so nothing was created: %w", err)
	}
	_, err = e.dynamo.DescribeTable(ctx, &dynamodb.DescribeTableInput{TableName: &name})
	if _, missing := errors.AsType[*dtypes.ResourceNotFoundException](err); err != nil && !missing {
		return fmt.Errorf("cannot access DynamoDB, so nothing was created: %w", err)
	}
	return nil
}

// checkListable checks that cleanup will be able to find the resources that child processes create.
func (e *awsEnv) checkListable(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, reachTimeout)
	defer cancel()
	if _, err := e.listQueues(ctx); err != nil {
		return fmt.Errorf("cannot call sqs:ListQueues, which the cleanup requires, so nothing was created: %w", err)
	}
	if _, err := e.listTables(ctx); err != nil {
		return fmt.Errorf("cannot call dynamodb:ListTables, which the cleanup requires, so nothing was created: %w",
			err)
	}
	return nil
}
