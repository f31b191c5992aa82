package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"

	"github.com/claimonce/claimonce/proof/bench/contest"
	"github.com/claimonce/claimonce/proof/bench/report"
)

// compare runs all contenders and writes the pages.
func compare(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet("compare", flag.ContinueOnError)
	rounds := flags.Int("rounds", 5, "how often each contender runs; the medians count")
	messages := flags.Int("messages", 10_000, "of each run over SQS, and on PostgreSQL")
	records := flags.Int("records", 100_000, "of each run over Kafka")
	workers := flags.Int("workers", 64, "handlers at a time")
	latency := flags.Duration("latency", 0, "added to each call of DynamoDB and SQS; AWS's take some milliseconds")
	receives := flags.Duration("receives", 0, "added to each ReceiveMessage; default: the same as -latency")
	only := flags.String("only", "",
		"contenders whose transport and name hold this, or one of several parts with commas between them")
	brokers := flags.String("brokers", os.Getenv("CLAIMONCE_KAFKA_BROKERS"),
		"an Apache Kafka to use, host:port with commas; default: one in the server process")
	out := flags.String("out", "", "folder for the table in Markdown and the plots; default: none are written")
	profiles := flags.String("profiles", "",
		"folder for a profile of the CPU of each contender; a profile costs a little itself")
	if err := flags.Parse(args); err != nil {
		return err
	}
	all := slices.Concat(contest.Own(), contest.Peers())
	if *receives > 0 {
		all = slices.Insert(all, 0, contest.OneReceive())
	}
	slices.SortStableFunc(all, contest.Contender.Compare)
	if *brokers == "" {
		all = slices.DeleteFunc(all, func(c contest.Contender) bool {
			if c.ApacheOnly {
				fmt.Fprintf(os.Stderr, "%s is left out: it needs an Apache Kafka (make kafka-up)\n", c.Name)
			}
			return c.ApacheOnly
		})
	}
	all = contest.Select(all, *only)
	withPostgres := len(contest.Select([]contest.Contender{{Transport: "PostgreSQL"}}, *only)) > 0
	switch {
	case len(all) == 0 && withPostgres:
		return comparePostgres(ctx, *messages, *out)
	case len(all) == 0:
		return fmt.Errorf("no contender is called %q", *only)
	}
	hall, err := contest.Open(ctx)
	if err != nil {
		return err
	}
	figures, errs := hall.Rounds(ctx, all, *rounds, func(c contest.Contender) contest.Plan {
		p := contest.Plan{Workers: *workers, Profiles: *profiles}
		p.Latency, p.Deletes, p.Receives = *latency, *latency, cmp.Or(*receives, *latency)
		if p.Messages = *messages; c.Transport == "Kafka" {
			p.Messages = *records
			if *brokers != "" {
				p.Brokers = strings.Split(*brokers, ",")
			}
		}
		return p
	}, os.Stderr)
	page := report.Page{
		Machine: report.ThisMachine(), Rounds: *rounds, Messages: *messages, Records: *records,
		Workers: *workers, OwnKafka: *brokers != "", Figures: figures,
	}
	errs = append(errs, hall.Close(), page.Table(os.Stdout))
	if *out != "" {
		errs = append(errs, page.Write(*out))
	}
	if withPostgres {
		errs = append(errs, comparePostgres(ctx, *messages, *out))
	}
	return errors.Join(errs...)
}

// comparePostgres runs a program of its own, so that only a comparison compiles River.
func comparePostgres(ctx context.Context, messages int, out string) error {
	args := []string{"run", "./peers/postgres", "-messages", strconv.Itoa(messages), "-out", out}
	cmd := exec.CommandContext(ctx, "go", args...) //nolint:gosec // our own program
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("comparing on PostgreSQL: %w", err)
	}
	return nil
}
