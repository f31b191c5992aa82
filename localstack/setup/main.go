package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/store/dynamo"
)

// timeout bounds the whole setup, so that an unresponsive emulator cannot make it hang. It is generous because an
// emulator can be slow to start DynamoDB.
const timeout = 3 * time.Minute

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
	opts, err := parseFlags(args, stderr)
	if err != nil {
		return err
	}
	if opts.local {
		return serveLocal(ctx, opts, stdout)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	cfg, err := opts.loadAWSConfig(ctx)
	if err != nil {
		return err
	}
	var report resourceReport
	err = ensureResources(ctx, cfg, opts, &report)
	report.print(stdout) // Show the created resources even after a failure.
	if err != nil {
		return err
	}
	return report.err()
}

func ensureResources(ctx context.Context, cfg aws.Config, opts options, report *resourceReport) error {
	api, err := opts.newClients(cfg)
	if err != nil {
		return err
	}
	if opts.queue != "" {
		queue, err := ensureQueues(ctx, api.sqs, opts, report)
		if err != nil {
			return err
		}
		report.queueURL = queue.url
		if opts.topic != "" {
			if err := ensureTopic(ctx, api.sns, api.sqs, opts, queue, report); err != nil {
				return err
			}
		}
	}
	if opts.table != "" {
		return ensureTable(ctx, api.dynamo, opts.table, report)
	}
	return nil
}

// ensureTable creates the table if it is missing and checks it otherwise. It never modifies an existing table, which
// may belong to another program.
func ensureTable(ctx context.Context, client *dynamodb.Client, table string, report *resourceReport) error {
	plan, err := dynamo.PlanSetup(ctx, client, table)
	if e, ok := errors.AsType[*awshttp.ResponseError](err); ok && e.HTTPStatusCode() == http.StatusNotImplemented {
		return fmt.Errorf("this server has no DynamoDB; see docs/testing.md#without-docker: %w", err)
	}
	if err != nil {
		return err
	}
	resource := "table " + table
	if len(plan.Changes) > 0 {
		report.lines = append(report.lines, resource+": exists and was not changed; claimonce table create --table "+
			table+" --apply would add "+strings.Join(plan.Changes, ", "))
		return nil
	}
	result, err := plan.Apply(ctx)
	if err != nil {
		return err
	}
	report.addResource(resource, "", result.Created, result.Problems)
	report.warnUnsupported(resource, result.Warnings)
	return nil
}

// resourceReport collects the state of each resource and the settings that differ from the requested ones.
type resourceReport struct {
	queueURL    string
	lines       []string
	differences []string
}

// addResource adds a status line for a resource to the report. address is the resource's URL or ARN, if any.
func (r *resourceReport) addResource(resource, address string, created bool, differences []string) {
	state := "up to date"
	switch {
	case created:
		state = "created"
	case len(differences) > 0:
		state = "exists with different settings"
	}
	line := resource + ": " + state
	if address != "" {
		line += ", " + address
	}
	r.lines = append(r.lines, line)
	r.addDifferences(resource, differences...)
}

func (r *resourceReport) addDifferences(resource string, differences ...string) {
	for _, difference := range differences {
		r.differences = append(r.differences, resource+": "+difference)
	}
}

// warnUnsupported adds warnings about features that the server does not support. They do not cause setup to fail.
func (r *resourceReport) warnUnsupported(resource string, warnings []string) {
	for _, warning := range warnings {
		r.lines = append(r.lines, resource+": warning: "+warning)
	}
}

func (r *resourceReport) print(w io.Writer) {
	for _, line := range r.lines {
		fmt.Fprintln(w, line)
	}
}

func (r *resourceReport) err() error {
	if len(r.differences) == 0 {
		return nil
	}
	return errors.New("existing resources have different settings and were not changed:\n  " +
		strings.Join(r.differences, "\n  ") +
		"\nupdate them manually, or use flags to choose different names or values")
}
