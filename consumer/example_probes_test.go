package consumer_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/consumer"
)

// A consumer that has not started is live, but not ready.
func ExampleProbes() {
	mails := newMailer(memqueue.New(memqueue.Config{}), nil)
	probes := consumer.Probes(mails)
	for _, path := range []string{"/livez", "/readyz"} {
		response := httptest.NewRecorder()
		probes.ServeHTTP(response, httptest.NewRequest(http.MethodGet, path, nil))
		fmt.Print(path, " ", response.Code, " ", response.Body)
	}
	// Output:
	// /livez 200 welcome-mail: not receiving
	// /readyz 503 welcome-mail: not receiving
}

// Several consumers in one process share the probe endpoints and shut down together.
func ExampleProbes_severalConsumers() {
	var refunds, mails *consumer.Consumer // Build each with consumer.New.
	consumers := []*consumer.Consumer{refunds, mails}

	mux := http.NewServeMux()
	mux.Handle("/", consumer.Probes(consumers...))
	server := &http.Server{Addr: "127.0.0.1:9464", Handler: mux, ReadHeaderTimeout: 5 * time.Second}
	go func() { _ = server.ListenAndServe() }() // If the server fails, so does the liveness probe.

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	errs := make([]error, len(consumers))
	var running sync.WaitGroup
	for i, c := range consumers {
		running.Go(func() {
			errs[i] = c.Run(ctx)
			stop() // Exit if any consumer stops, so that a misconfiguration does not go unnoticed.
		})
	}
	running.Wait()
	if err := errors.Join(errs...); err != nil {
		log.Print(err)
	}
}
