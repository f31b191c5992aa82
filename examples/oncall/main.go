// Command oncall stages an incident to practise on: unknown refunds, a half-done payout and dead letters. It runs
// queues, a table, workers and a payment provider in this process, and opens the console in your browser.
//
//	go run ./examples/oncall
//
// With -shell it stages a smaller incident and opens a shell that has the claimonce command. In a pipe, that shell
// reads commands from standard input. At the end, oncall prints how often each order was paid.
//
// With -books it stages a day for somebody in finance: a statement shows that one of forty refunds was paid twice.
package main

import (
	"context"
	"errors"
	"flag"
	"io"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"
)

func main() {
	shell := flag.Bool("shell", false, "open a shell with the claimonce command instead of the console")
	books := flag.Bool("books", false, "find a second payment in a statement, with both the shell and the console")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	var err error
	if *books {
		err = runBooks(ctx, os.Stdout, os.Stderr)
	} else {
		err = run(ctx, *shell, os.Stdout, os.Stderr)
	}
	if stop(); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, shell bool, stdout, stderr io.Writer) error {
	p := &provider{orders: []string{smooth, answerLost, refused}}
	if !shell {
		p.orders, p.payouts = append(p.orders, requestLost, alsoRefused), []string{halfDone, keyless}
	}
	n, err := begin(ctx, p)
	if err != nil {
		return err
	}
	if shell {
		err = openShell(ctx, "", "claimonce list --attention", stdout, stderr,
			"order-16 is refunded.",
			"order-17 is unknown, because the provider did not answer.",
			"order-18 is a dead letter, because the provider was down. It is back now.")
		n.quiet(5 * time.Second)
	} else {
		err = openConsole(ctx, n, stdout)
	}
	return errors.Join(err, n.end(ctx), p.report(stdout))
}

func runBooks(ctx context.Context, stdout, stderr io.Writer) error {
	n, err := begin(ctx, &provider{orders: busyDay()})
	if err != nil {
		return err
	}
	return errors.Join(checkBooks(ctx, n, stdout, stderr), n.end(ctx))
}
