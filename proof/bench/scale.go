package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/claimonce/claimonce/proof/bench/contest"
	"github.com/claimonce/claimonce/proof/bench/report"
)

// scale runs claimonce and the hand-written loop over SQS with one thing changed at a time.
func scale(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet("scale", flag.ContinueOnError)
	rounds := flags.Int("rounds", 3, "how often each runs; the medians count")
	messages := flags.Int("messages", 5000, "of each run at most; where calls take long there are fewer")
	workers := flags.String("workers", "16,64,256", "handlers at a time")
	latencies := flags.String("latencies", "10", "milliseconds that each call of DynamoDB and SQS takes longer")
	processes := flags.String("processes", "1,2,4", "that share a queue, with 16 handlers each")
	records := flags.String("records", "10000,1000000",
		"in the table before; a million take some 2 GB in the server process")
	out := flags.String("out", "", "folder for the tables in Markdown and the plot; default: none are written")
	if err := flags.Parse(args); err != nil {
		return err
	}
	lists := map[string]string{
		"workers": *workers, "latencies": *latencies, "processes": *processes, "records": *records,
	}
	numbers := map[string][]int{}
	for name, list := range lists {
		parsed, err := parse(list)
		if err != nil {
			return fmt.Errorf("-%s: %w", name, err)
		}
		numbers[name] = parsed
	}
	s := scaling{Scaling: report.Scaling{Machine: report.ThisMachine(), Rounds: *rounds, Messages: *messages}}
	var err error
	s.harness, err = contest.Open(ctx)
	if err != nil {
		return err
	}
	for _, ms := range numbers["latencies"] {
		byHandlers := report.Series{Title: fmt.Sprintf("Each call takes %d ms longer", ms), Of: "handlers", Plot: true}
		s.series(ctx, byHandlers, numbers["workers"], func(n int) contest.Plan {
			return s.plan(n, time.Duration(ms)*time.Millisecond)
		})
	}
	byProcesses := report.Series{Title: "Several processes with 16 handlers each", Of: "processes"}
	s.series(ctx, byProcesses, numbers["processes"], func(n int) contest.Plan {
		p := s.plan(16, 0)
		p.Processes = n
		return p
	})
	byRecords := report.Series{Title: "A table that is not empty", Of: "records before"}
	s.series(ctx, byRecords, numbers["records"], func(n int) contest.Plan {
		p := s.plan(64, 0)
		p.Records = n
		return p
	})
	s.errs = append(s.errs, s.harness.Close(), s.Tables(os.Stdout))
	if err := errors.Join(s.errs...); err != nil || *out == "" {
		return err // A failed run must not replace the page.
	}
	return s.Write(*out)
}

type scaling struct {
	report.Scaling

	harness *contest.Harness
	errs    []error
}

// plan sends fewer messages if calls are slow, so that a run takes about two seconds.
func (s *scaling) plan(workers int, latency time.Duration) contest.Plan {
	p := contest.Plan{Workers: workers}
	p.Messages = s.Messages
	p.SetLatency(latency)
	if latency > 0 {
		p.Messages = min(s.Messages, workers*int(time.Second/latency))
	}
	return p
}

func (s *scaling) series(ctx context.Context, of report.Series, xs []int, plan func(int) contest.Plan) {
	for _, x := range xs {
		own := contest.Select(contest.Own(), "sqs loop,sqs claimonce$")
		figures, failed := s.harness.Rounds(ctx, own, s.Rounds, func(contest.Contender) contest.Plan {
			return plan(x)
		}, os.Stderr)
		s.errs = append(s.errs, failed...)
		of.Points = append(of.Points, report.Point{X: x, Figures: figures})
	}
	if len(xs) > 0 {
		s.Series = append(s.Series, of)
	}
}

// parse reads numbers with commas between them; an empty list is none.
func parse(list string) (numbers []int, err error) {
	for part := range strings.FieldsFuncSeq(list, func(r rune) bool { return r == ',' }) {
		n, err := strconv.Atoi(part)
		if err != nil {
			return nil, err
		}
		numbers = append(numbers, n)
	}
	return numbers, nil
}
