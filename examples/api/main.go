// Command api serves one payment handler with and without protection. docs/http.md walks through it.
package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"net/http"
	"time"

	edge "github.com/claimonce/claimonce/adapters/http"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

func main() {
	addr := flag.String("listen", "127.0.0.1:8080", "the address to serve")
	flag.Parse()
	mux, err := routes(memory.New()) // This store forgets everything when the process ends.
	if err != nil {
		log.Fatal(err)
	}
	log.Print("serving ", *addr)
	log.Fatal((&http.Server{Addr: *addr, Handler: mux, ReadTimeout: time.Minute}).ListenAndServe())
}

func routes(store store.Store) (http.Handler, error) {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /unprotected/payments", pay)

	e, err := edge.New(store, edge.Config{Tenant: account}) // account returns the authenticated account, or "".
	if err != nil {
		return nil, err
	}
	mux.Handle("POST /payments", e.Once("pay", dedupe.AtMostOnce(), http.HandlerFunc(pay)))
	return mux, nil
}

func pay(w http.ResponseWriter, r *http.Request) {
	var p struct{ Cents int }
	if err := json.NewDecoder(r.Body).Decode(&p); err != nil {
		http.Error(w, "bad payment", http.StatusBadRequest)
		return
	}
	id, err := charge(r.Context(), p.Cents)
	if err != nil {
		http.Error(w, "the provider failed", http.StatusBadGateway)
		return
	}
	w.WriteHeader(http.StatusCreated)
	fmt.Fprintln(w, id)
}

// account stands in for your authentication. It believes any user name, which yours must not.
func account(r *http.Request) string {
	user, _, _ := r.BasicAuth()
	return user
}

// charge stands in for your provider. It charges 13 cents too, but then times out.
func charge(_ context.Context, cents int) (string, error) {
	fmt.Println("provider: charged", cents)
	if cents == 13 {
		return "", errors.New("timeout")
	}
	return "ch_" + rand.Text(), nil
}
