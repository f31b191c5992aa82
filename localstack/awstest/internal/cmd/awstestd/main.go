// Command awstestd serves awstest on a loopback address, for clients in other processes.
//
//	go run ./localstack/awstest/internal/cmd/awstestd -addr 127.0.0.1:4566
//
// It prints the address that it listens on and runs until it receives SIGINT or SIGTERM.
package main

import (
	"context"
	"flag"
	"fmt"
	"net"
	"os"
	"os/signal"
	"syscall"

	"github.com/claimonce/claimonce/localstack/awstest"
)

func main() {
	addr := flag.String("addr", "127.0.0.1:0", "address to listen on, loopback only")
	flag.Parse()
	if err := serve(*addr); err != nil {
		fmt.Fprintln(os.Stderr, "awstestd:", err)
		os.Exit(1)
	}
}

func serve(addr string) error {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return fmt.Errorf("address: %w; specify a host and port, for example 127.0.0.1:0", err)
	}
	if ip := net.ParseIP(host); host != "" && (ip == nil || !ip.IsLoopback()) {
		return fmt.Errorf("address: %s is not a loopback address; there is no access control, so use 127.0.0.1",
			addr)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	l, err := awstest.New().Listen(addr)
	if err != nil {
		return err
	}
	fmt.Fprintln(os.Stdout, l.URL())
	<-ctx.Done()
	return l.Close()
}
