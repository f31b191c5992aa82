package demo

import (
	"io"
	"net/http"

	"github.com/claimonce/claimonce/consumer"
)

// serveProbes answers liveness and readiness checks. Restart a worker that is not live. A worker that is not ready
// waits for its broker or its store, and a restart would not help.
func serveProbes(mux *http.ServeMux, w *consumer.Consumer) {
	answer := func(rw http.ResponseWriter, ok bool, text string) {
		if !ok {
			rw.WriteHeader(http.StatusServiceUnavailable)
		}
		_, _ = io.WriteString(rw, text+"\n")
	}
	mux.HandleFunc("GET /livez", func(rw http.ResponseWriter, _ *http.Request) {
		h := w.Health()
		answer(rw, h.Live(), state(h))
	})
	mux.HandleFunc("GET /readyz", func(rw http.ResponseWriter, _ *http.Request) {
		h := w.Health()
		answer(rw, h.Ready(), state(h))
	})
}

// state names the problem briefly. It leaves out error texts, because anybody may call a probe.
func state(h consumer.Health) string {
	switch {
	case !h.Live():
		return "stalled"
	case h.StoreErr != nil:
		return "store unreachable"
	case h.ReceiveErr != nil:
		return "source fails"
	case !h.Receiving:
		return "not receiving"
	case !h.PausedSince.IsZero():
		return "paused"
	case h.ProviderErr != nil:
		return "waiting for the provider"
	}
	return "ok"
}
