package demo

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
)

// The network lies between the customers and the API. It loses responses after the API has done its work.
type network struct {
	api         http.Handler
	lossPercent atomic.Int64
	replayed    atomic.Int64

	mu        sync.Mutex
	responses map[string][]string // by key
}

func (n *network) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	response := httptest.NewRecorder()
	n.api.ServeHTTP(response, r)
	lost := rand.Int64N(100) < n.lossPercent.Load()
	if key := r.Header.Get("Idempotency-Key"); key != "" {
		n.note(key, response, lost)
	}
	if lost {
		panic(http.ErrAbortHandler)
	}
	maps.Copy(w.Header(), response.Header())
	w.WriteHeader(response.Code)
	_, _ = response.Body.WriteTo(w)
}

func (n *network) note(key string, response *httptest.ResponseRecorder, lost bool) {
	text := fmt.Sprint(response.Code, " ", http.StatusText(response.Code))
	if response.Header().Get("Idempotent-Replayed") == "true" {
		n.replayed.Add(1)
		text += ", replayed"
	}
	if lost {
		text += ", dropped"
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.responses[key] = append(n.responses[key], text)
}

func (n *network) log(key string) []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.responses[key]
}
