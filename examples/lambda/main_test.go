package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer/consumertest"
)

// A fakeBank pays every refund request, including duplicates.
type fakeBank struct {
	mu   sync.Mutex
	keys []string
}

func (f *fakeBank) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if r.Method == http.MethodPost {
		var in struct{ Key string }
		_ = json.NewDecoder(r.Body).Decode(&in)
		f.keys = append(f.keys, in.Key)
		_, _ = w.Write([]byte(`{"id": "re_1"}`))
	} else if len(f.keys) > 0 && f.keys[0] == r.URL.Query().Get("key") {
		_, _ = w.Write([]byte(`[{"id": "re_1"}]`))
	} else {
		_, _ = w.Write([]byte(`[]`))
	}
}

func TestEveryCrashPaysOnce(t *testing.T) {
	t.Parallel()
	consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
		fake := &fakeBank{}
		server := httptest.NewServer(fake)
		m := consumertest.Message("order-17", Refund{Order: "17", Cents: 4200})
		end := w.Run(config(bank{url: server.URL}, time.Minute), m, m)
		server.Close()
		if end != consumertest.Completed || len(fake.keys) != 1 {
			t.Errorf("got %s with %d payments, want completed with 1", end, len(fake.keys))
		}
	})
}
