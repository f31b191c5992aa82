package console_test

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/ops/admin"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/console"
	"github.com/claimonce/claimonce/store/memstore"
)

func ExampleNew() {
	records := memstore.New()
	trail := new(audit.Memory) // In production, use ops/audit/dynamoaudit or store/postgres/pgaudit.
	writer, err := audit.New(trail, audit.Config{IncludeDetails: true})
	if err != nil {
		log.Fatal(err)
	}
	client, err := dedupe.NewClient(records, dedupe.Config{Observe: writer.Observe})
	if err != nil {
		log.Fatal(err)
	}
	pages, err := console.New(console.Config{
		Client: &admin.Client{Dedupe: client, AuditSink: trail, AuditReader: trail},
		Hosts:  []string{"admin.example.com"},
		Authenticate: func(*http.Request) (console.User, error) { // Check your own session here.
			return console.User{Name: "ann", Permissions: console.View | console.Decide}, nil
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	mux := http.NewServeMux()
	mux.Handle("/admin/claimonce/", http.StripPrefix("/admin/claimonce", pages))

	response := httptest.NewRecorder()
	mux.ServeHTTP(response, httptest.NewRequest(http.MethodGet, "https://admin.example.com/admin/claimonce/", nil))
	fmt.Println(response.Code, pages.Close(context.Background()), writer.Close(context.Background()))
	// Output: 200 <nil> <nil>
}

// This example serves a read-only console to the local user and stops as soon as the console is ready.
func ExampleServe() {
	client, err := dedupe.NewClient(memstore.New(), dedupe.Config{})
	if err != nil {
		log.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background()) // A real program would use signal.NotifyContext.
	ready := func(url string) {
		fmt.Println("only on this machine:", strings.HasPrefix(url, "http://127.0.0.1:")) // Normally, print the URL.
		stop()
	}
	cfg := console.Config{Client: &admin.Client{Dedupe: client}}
	if err := console.Serve(ctx, "127.0.0.1:0", cfg, ready); err != nil {
		log.Fatal(err)
	}
	// Output: only on this machine: true
}
