package consumer

import (
	"io"
	"net/http"
	"path"
	"slices"
	"strings"
)

// Probes returns a handler for the liveness and readiness checks of a process. Give it all consumers of that process:
//
//	mux.Handle("/", consumer.Probes(refunds, mails))
//
// A path that ends in /livez answers 200 if [Health.Live] holds for every consumer, and 503 otherwise. A path that ends
// in /readyz does the same for [Health.Ready]. Other paths get 404.
//
// The body has one line for each consumer, in the order of the arguments, such as "refund: ok". Anybody may call a
// probe, so a line names only the operations and the state. It never names a queue or quotes an error.
//
// Probes panics if it gets no consumer or a nil one, because its answers would mean nothing.
func Probes(consumers ...*Consumer) http.Handler {
	if len(consumers) == 0 || slices.Contains(consumers, nil) {
		panic("consumer: Probes needs at least one consumer, and none may be nil")
	}
	consumers = slices.Clone(consumers)
	checks := map[string]func(Health) bool{"livez": Health.Live, "readyz": Health.Ready}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		passes, ok := checks[path.Base(r.URL.Path)]
		if !ok {
			http.NotFound(w, r)
			return
		}
		allPass := true
		var states []string
		for _, c := range consumers {
			h := c.Health()
			allPass = allPass && passes(h)
			states = append(states, c.name+": "+h.state())
		}
		body := strings.Join(states, "\n")
		if !allPass {
			http.Error(w, body, http.StatusServiceUnavailable)
			return
		}
		_, _ = io.WriteString(w, body+"\n")
	})
}

// state leaves out the texts of errors, because anybody may call a probe.
func (h Health) state() string {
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
