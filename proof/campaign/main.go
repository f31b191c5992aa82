package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:])
	stop()
	switch {
	case errors.Is(err, flag.ErrHelp):
		os.Exit(2)
	case err != nil:
		fmt.Fprintln(os.Stderr, "campaign:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	if role, ok := os.LookupEnv(asWorker); ok {
		return work(ctx, role)
	}
	o, err := parse(args, os.Stderr)
	if err != nil {
		return err
	}
	if o.operations == 0 {
		all, err := o.keep()
		if err != nil {
			return err
		}
		return o.writePage(all)
	}
	r, err := campaign(ctx, o)
	if err != nil {
		return fmt.Errorf("seed %d: %w", o.seed, err)
	}
	return report(o, r)
}

// report prints and saves the result. It returns an error if a guarantee was broken.
func report(o options, r result) error {
	all, err := o.keep(r)
	if err != nil {
		return err
	}
	fmt.Fprint(os.Stdout, table([]result{r}))
	if err := o.writePage(all); err != nil {
		return err
	}
	if err := o.addToProof(r); err != nil {
		return err
	}
	return r.verdict()
}
