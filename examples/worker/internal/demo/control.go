package demo

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/claimonce/claimonce/consumer"
)

// serveControl lets local users pause and resume the worker. It starts paused, because a run is over in seconds.
func serveControl(ctx context.Context, address string, w *consumer.Consumer, stderr io.Writer) (*http.Server, error) {
	var lc net.ListenConfig
	l, err := lc.Listen(ctx, "tcp", address)
	if err != nil {
		return nil, fmt.Errorf("-control: %w", err)
	}
	mux := http.NewServeMux()
	serveProbes(mux, w)
	for path, do := range map[string]func(){"POST /pause": w.Pause, "POST /resume": w.Resume} {
		mux.HandleFunc(path, func(rw http.ResponseWriter, _ *http.Request) {
			do()
			_, _ = io.WriteString(rw, state(w.Health())+"\n")
		})
	}
	handler := http.NewCrossOriginProtection().Handler(mux) // A web page must not be able to pause the worker.
	server := &http.Server{Handler: handler, ReadHeaderTimeout: 5 * time.Second}
	w.Pause()
	go func() { _ = server.Serve(l) }() // ends with Close
	fmt.Fprintf(stderr, "paused; to go on: curl -X POST http://%s/resume\n", l.Addr())
	return server, nil
}

// checkLoopback refuses public addresses, because anybody who reaches the address can stop all work.
func checkLoopback(address string) error {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return fmt.Errorf("-control: %w", err)
	}
	if ip := net.ParseIP(host); ip == nil || !ip.IsLoopback() {
		return fmt.Errorf("-control %s can be reached from outside; use 127.0.0.1", address)
	}
	return nil
}
