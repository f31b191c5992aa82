// Command fakebank is a bank for the refund worker. It ignores idempotency keys, so it pays every request that it
// receives, and it keeps its refunds in memory. It listens on 127.0.0.1 and writes its URL to bank.env.
//
//	POST /refunds               {"reference":"…","charge":"ch_1","cents":4200} -> {"id":"re_1","status":"paid",…}
//	GET  /refunds?reference=…   -> {"refunds":[{"id":"re_1","reference":"…","status":"paid"}]}
//
// It declines the charge ch_disputed. It pays ch_slow at once but responds after 30 seconds, which gives you time to
// kill the worker.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"sync"
	"time"
)

type entry struct {
	ID        string `json:"id"`
	Reference string `json:"reference"`
	Status    string `json:"status"`
}

type bank struct {
	mu       sync.Mutex
	entries  map[string][]entry // by reference
	payments int
}

func (b *bank) refund(w http.ResponseWriter, r *http.Request) {
	var request struct {
		Reference, Charge string
		Cents             int
	}
	if err := json.NewDecoder(r.Body).Decode(&request); err != nil {
		http.Error(w, `{"code":"invalid_request"}`, http.StatusBadRequest)
		return
	}
	if request.Charge == "ch_disputed" {
		http.Error(w, `{"code":"charge_disputed"}`, http.StatusPaymentRequired)
		return
	}
	paid := b.pay(request.Reference)
	log.Printf("bank: paid %s, %d cents for %q", paid.ID, request.Cents, request.Charge)
	if request.Charge == "ch_slow" {
		select {
		case <-time.After(30 * time.Second):
		case <-r.Context().Done():
		}
	}
	_ = json.NewEncoder(w).Encode(paid)
}

func (b *bank) pay(reference string) entry {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.payments++
	paid := entry{ID: fmt.Sprint("re_", b.payments), Reference: reference, Status: "paid"}
	b.entries[reference] = append(b.entries[reference], paid)
	return paid
}

func (b *bank) search(w http.ResponseWriter, r *http.Request) {
	b.mu.Lock()
	found := append([]entry{}, b.entries[r.URL.Query().Get("reference")]...)
	b.mu.Unlock()
	log.Printf("bank: a search found %v", found)
	_ = json.NewEncoder(w).Encode(map[string]any{"refunds": found})
}

func main() {
	listener, err := new(net.ListenConfig).Listen(context.Background(), "tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	env := fmt.Appendf(nil, "export BANK_URL=http://%s\n", listener.Addr())
	if err := os.WriteFile("bank.env", env, 0o600); err != nil {
		log.Fatal(err)
	}
	b := &bank{entries: map[string][]entry{}}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /refunds", b.refund)
	mux.HandleFunc("GET /refunds", b.search)
	log.Print("the bank is ready")
	server := &http.Server{Handler: mux, ReadHeaderTimeout: 10 * time.Second}
	log.Fatal(server.Serve(listener))
}
