package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"time"

	"github.com/claimonce/claimonce/proof/bench/soak"
)

// soakFor runs a steady load for long, and fails where the worker grows.
func soakFor(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet("soak", flag.ContinueOnError)
	p := soak.Plan{}
	flags.DurationVar(&p.For, "for", 30*time.Minute, "how long messages are sent")
	flags.DurationVar(&p.Every, "every", 0, "between two samples; 0 takes 360 of them")
	flags.IntVar(&p.Rate, "rate", 200, "messages a second")
	flags.IntVar(&p.Plant, "plant", 0, "bytes of each message that the handler keeps: a leak to be found")
	out := flags.String("out", "../runs", "folder for the page and its plot")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if p.For <= 0 || p.Rate <= 0 || p.Every < 0 || p.Plant < 0 {
		return errors.New("-for and -rate must be positive, -every and -plant not negative")
	}
	if p.Every == 0 {
		p.Every = max(p.For/360, 100*time.Millisecond)
	}
	r, err := soak.Run(ctx, p)
	for _, m := range r.Measures() {
		fmt.Fprintf(os.Stdout, "%-30s %8.2f %-3s  %+.2f over the run, half of the samples within %.2f\n",
			m.Name, m.Trend.Level, m.Unit, m.Trend.Growth, m.Trend.Noise)
	}
	if err != nil || len(r.Samples) == 0 {
		return errors.Join(err, r.Verdict())
	}
	return errors.Join(r.Write(*out, time.Now()), r.Verdict())
}
