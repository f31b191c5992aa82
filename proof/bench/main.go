// Command bench compares claimonce with a hand-written loop and with peers, and guards its own costs. See README.md.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/claimonce/claimonce/proof/bench/contest"
	"github.com/claimonce/claimonce/proof/bench/server"
	"github.com/claimonce/claimonce/proof/bench/soak"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Args[1:]); err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	if len(args) == 0 {
		return errors.New("say what to do: compare, scale, claims, check or soak")
	}
	switch args[0] {
	case "compare":
		return compare(ctx, args[1:])
	case "scale":
		return scale(ctx, args[1:])
	case "claims":
		return claims(ctx, args[1:], os.Stdout)
	case "check":
		return check(ctx, args[1:])
	case "soak":
		return soakFor(ctx, args[1:])
	case contest.ServerCommand: // started by the others
		return server.Serve(ctx, os.Stdin, os.Stdout)
	case soak.WorkerCommand:
		if len(args) == 2 {
			return soak.Worker(ctx, args[1], os.Stdin, os.Stdout)
		}
	}
	return fmt.Errorf("%q is none of compare, scale, claims, check and soak", args[0])
}
