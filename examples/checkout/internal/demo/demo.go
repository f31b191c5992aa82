// Package demo runs the shop and tries to break it. You don't need any of this in your own program.
//
// The parent process stands in for SQS, DynamoDB and a load balancer. It starts its own executable three more times: as
// the API, the worker and the provider. Those are the processes that get killed.
package demo

import (
	"cmp"
	"context"
	"crypto/rand"
	"embed"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"

	"github.com/claimonce/claimonce/internal/testkit/testsetup"
)

// Main is the main function of all four processes.
func Main() { testsetup.RunUntilSignal("checkout", run) }

func run(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	if settings := os.Getenv(envChild); settings != "" {
		return runChild(ctx, settings)
	}
	flags := flag.NewFlagSet("checkout", flag.ContinueOnError)
	flags.SetOutput(stderr)
	chaosMode := flags.Bool("json", false, "run payments with random faults and crashes, then print one line of JSON")
	payments := flags.Int("payments", 1000, "number of payments to run with -json; one process is killed per payment")
	guess := flags.Bool("guess", false, "disable the protection: charge again without checking with the provider")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if flags.NArg() > 0 || *payments < 1 {
		return errors.New("positional arguments are not allowed, and -payments must be at least 1; see -help")
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	harness := newShopHarness(cancel)
	defer harness.close()
	if err := harness.open(ctx, *guess, !*chaosMode); err != nil {
		return err
	}
	if *chaosMode {
		err := harness.runChaosTest(ctx, *payments, stdout, stderr)
		return cmp.Or(context.Cause(ctx), err)
	}
	fmt.Fprintf(stdout, "Open %s and try to pay twice. Press Ctrl-C to stop the demo.\n", harness.front.URL)
	<-ctx.Done()
	if err := context.Cause(ctx); errors.Is(err, errCrashed) {
		return err
	}
	return nil
}

//go:embed panel
var panelFS embed.FS

const customerCookie = "checkout_customer"

// CustomerFromCookie stands in for authentication. It trusts any cookie, which your own program must never do.
func CustomerFromCookie(r *http.Request) string {
	cookie, err := r.Cookie(customerCookie)
	if err != nil {
		return ""
	}
	return cookie.Value
}

func (s *shopHarness) routes(web fs.FS) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("POST /payments", &s.network)
	mux.Handle("GET /payments/", &s.network)
	mux.HandleFunc("/provider/", func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("key") != "" {
			s.lookups.Add(1)
		}
		http.StripPrefix("/provider", s.parts[partProvider]).ServeHTTP(w, r)
	})
	mux.Handle("GET /panel/", http.FileServerFS(panelFS))
	mux.HandleFunc("GET /panel/state/{key}", s.serveState)
	mux.HandleFunc("POST /story/{key}", s.timeline.handlePostEvent)
	mux.HandleFunc("POST /panel/{part}/{action}", s.serveStopOrStart)
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		if CustomerFromCookie(r) == "" {
			w.Header().Set("Set-Cookie", customerCookie+"="+rand.Text()+"; Path=/")
		}
		w.Header().Set("Content-Security-Policy", "default-src 'self'")
		http.FileServerFS(web).ServeHTTP(w, r)
	})
	return http.NewCrossOriginProtection().Handler(mux)
}

// serveState tells the panel which parts are up and what has happened to one order.
func (s *shopHarness) serveState(w http.ResponseWriter, r *http.Request) {
	key := r.PathValue("key")
	up := map[string]bool{"network": s.network.lossPercent.Load() == 0}
	for name, p := range s.parts {
		up[name] = p.address.Load() != nil
	}
	state := map[string]any{"up": up, "responses": s.network.responsesFor(key), "story": s.timeline.eventsFor(key)}
	if charges, err := s.receiptsByKey(r.Context()); err == nil {
		state["charges"] = len(charges[key])
	}
	state["queued"], _ = s.countQueuedMessages()
	_ = json.NewEncoder(w).Encode(state)
}

// serveStopOrStart handles the panel buttons that stop or start a part of the shop.
func (s *shopHarness) serveStopOrStart(w http.ResponseWriter, r *http.Request) {
	name := r.PathValue("part")
	stop := r.PathValue("action") == "stop"
	switch p := s.parts[name]; {
	case name == "network" && stop:
		s.network.lossPercent.Store(100)
	case name == "network":
		s.network.lossPercent.Store(0)
	case p == nil:
		http.NotFound(w, r)
	case stop:
		p.kill()
	default:
		if err := p.start(r.Context()); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	}
}
