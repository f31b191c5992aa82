// Command provider is a fake payment provider with injectable faults, used by the kill tests and the chaos test:
//
//	go run ./tests/chaos/provider -kind voids -addr 127.0.0.1:4600 -journal payments.jsonl
//
// It prints its URL and appends payments to the journal, which persists across restarts. A payment's reference selects
// the fault to inject; see fakebank.Payment. The server has no access control, so it listens only on the loopback
// interface.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/fakebank"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := serve(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "provider:", err)
		os.Exit(1)
	}
}

func serve(ctx context.Context) error {
	kind := flag.String("kind", string(fakebank.VoidsKeys),
		"how the provider treats idempotency keys: plain, honors, forgets or voids")
	addr := flag.String("addr", "127.0.0.1:0", "address to listen on; port 0 picks a free port")
	file := flag.String("journal", "", "file that records the payments (default: in memory)")
	memory := flag.Duration("memory", 24*time.Hour, "how long a key is remembered with -kind forgets")
	hold := flag.Duration("hold", fakebank.DefaultHold,
		"how long to delay late requests and responses; must exceed the client's timeout")
	flag.Parse()
	host, _, err := net.SplitHostPort(*addr)
	if ip := net.ParseIP(host); err != nil || ip == nil || !ip.IsLoopback() {
		return fmt.Errorf("-addr %s is not a loopback address; use one such as 127.0.0.1:4600", *addr)
	}
	p, err := fakebank.Open(fakebank.Config{
		KeyBehavior: fakebank.KeyBehavior(*kind), Journal: *file, KeyTTL: *memory, Hold: *hold,
	})
	if err != nil {
		return err
	}
	var lc net.ListenConfig
	l, err := lc.Listen(ctx, "tcp", *addr)
	if err != nil {
		return errors.Join(err, p.Close())
	}
	fmt.Fprintf(os.Stdout, "http://%s\n", l.Addr())
	server := &http.Server{Handler: p, ReadHeaderTimeout: 10 * time.Second}
	context.AfterFunc(ctx, func() { _ = server.Close() })
	if err := server.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return errors.Join(err, p.Close())
	}
	return p.Close()
}
