package setupcmd

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/aws/aws-sdk-go-v2/service/lambda"
	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cmdflag"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/doctor"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/exit"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/termtext"
	"github.com/claimonce/claimonce/queue"
)

func (a *app) newDoctorCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use: "doctor", Short: "Find mistakes in queue, table and worker settings", Args: cmdflag.NoArgs,
		Long: `doctor checks your worker's settings against the queue or topic, the dead-letter queue, the table and
the local clock. It reports each problem and how to fix it. It makes no changes, and exits with 1 if it
finds an error.

To check the worker's permissions, run doctor with the worker's credentials, add --as-worker, and pass
the queue's URL instead of its name. doctor then makes calls that are designed to fail, and uses the
errors to detect missing permissions. Only --sample proves that messages can actually be received.

On Kafka, doctor checks that every partition's leader answers, and --as-worker checks the worker's ACLs.
--group checks that the consumer group would not run old records from the beginning and, with
--as-worker, that the worker is allowed to join it. It also reports the group's lag in other topics, such
as a retry topic that was removed. The worker checks the retry topic's settings at startup.

--function checks a worker on AWS Lambda: the function's timeout, the queue's visibility timeout and
the event source mapping. It does not check the function's role or its schedule.

--sample checks the keys of up to ten messages. On SQS, it receives the messages and releases them
immediately. This counts as a delivery, and SQS moves messages to the dead-letter queue at
maxReceiveCount. On Kafka, it reads the latest records without a consumer group. --sample looks only at
attributes or headers. Because the key may be in the body, a missing key is an error only if you set
--key-attribute.

If the worker has routes, repeat --operation for each route. doctor then tests access to the records of
each operation, and --sample counts the messages by type.`,
		Example: `  claimonce doctor --operation refund --queue refunds
  claimonce doctor -o refund --queue refunds --window 45d --lease 2m --sample
  claimonce doctor -o refund -o mail --queue jobs --sample
  claimonce doctor -o refund --queue refunds --function claimonce-refunds
  claimonce doctor -o refund --queue https://sqs.eu-west-1.amazonaws.com/123456789012/refunds --as-worker
  claimonce doctor -o refund --brokers localhost:9092 --topic refunds --dead-letters refunds.dead --group refunds`,
	}
	w, f := a.Brokers.AddWorkerFlags(cmd), cmd.Flags()
	cfg := doctor.Config{Worker: w, CommandLine: a.CommandLine}
	cmdflag.DurationVar(f, &cfg.Dedupe.Window, "window", "the worker's Dedupe.Window, if it is set")
	cmdflag.DurationVar(f, &cfg.Dedupe.Lease, "lease", "the worker's Dedupe.Lease, if it is set")
	cmdflag.DurationVar(f, &cfg.Dedupe.MaxClockSkew, "max-clock-skew", "the worker's Dedupe.MaxClockSkew, if it is set")
	f.StringVar(&cfg.KeyAttribute, "key-attribute", "", "`name` of the attribute or header with the key")
	f.StringVar(&cfg.TenantAttribute, "tenant-attribute", "", "`name` of the attribute or header with the tenant")
	f.StringVar(&cfg.CreatedAtAttribute, "created-at-attribute", queue.DefaultCreatedAtAttribute,
		"`name` of the attribute or header with the creation time")
	f.StringVar(&cfg.LambdaFunction, "function", "", "`name` of the worker's function on AWS Lambda")
	f.BoolVar(&cfg.SampleMessages, "sample", false, "also check a sample of messages")
	f.BoolVar(&cfg.AsWorker, "as-worker", false,
		"treat the current credentials as the worker's and check their permissions")
	f.StringVar(&w.Kafka.Group, "group", "", "the worker's Kafka consumer `group`")
	cmd.PreRunE = func(cmd *cobra.Command, _ []string) error { return a.openDoctorClients(cmd.Context(), &cfg) }
	cmd.RunE = a.DB.WithConnection(func(ctx context.Context, _ []string) error {
		cfg.Store = a.DB.Store
		cfg.Table = a.DB.Table
		cfg.DynamoDB = a.DB.DynamoDB
		report, err := doctor.Run(ctx, cfg)
		if err != nil {
			return err
		}
		return a.printDoctorReport(report)
	})
	return cmd
}

// openDoctorClients sets up the broker and Lambda clients in cfg, as required by the flags.
func (a *app) openDoctorClients(ctx context.Context, cfg *doctor.Config) error {
	if cfg.LambdaFunction != "" && cfg.Worker.Queue == "" {
		return exit.Usagef("--function needs --queue, the SQS queue that the function reads")
	}
	if err := a.Brokers.Connect(ctx, cfg.Worker); err != nil || cfg.LambdaFunction == "" {
		return err
	}
	awsCfg, err := a.Env.LoadAWSConfig(ctx, "LAMBDA")
	if err == nil {
		cfg.Lambda = lambda.NewFromConfig(awsCfg)
	}
	return err
}

func (a *app) printDoctorReport(r doctor.Report) error {
	errorCount := 0
	for _, f := range r.Findings {
		severity := "note: "
		if f.IsError {
			severity = "error:"
			errorCount++
		}
		if a.JSON {
			if err := a.PrintJSON(f); err != nil {
				return err
			}
			continue
		}
		fmt.Fprintln(a.Stdout, severity, termtext.Sanitize(f.Problem))
		if f.Fix != "" {
			fmt.Fprintln(a.Stdout, "       →", termtext.Sanitize(f.Fix))
		}
	}
	if errorCount > 0 {
		return errors.New("checks failed: see the errors above")
	}
	if !a.JSON {
		fmt.Fprintln(a.Stdout, "checks passed:", strings.Join(r.Checked, ", "))
		if len(r.Skipped) > 0 {
			fmt.Fprintln(a.Stdout, "optional checks not run:", strings.Join(r.Skipped, ", "))
		}
	}
	return nil
}
