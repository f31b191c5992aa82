package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"

	"github.com/claimonce/claimonce/store/memory"
)

// These are the requests of docs/http.md.
func Example() {
	mux, err := routes(memory.New())
	if err != nil {
		panic(err)
	}
	pay := func(path, key string, amounts ...int) {
		for _, cents := range amounts {
			body := strings.NewReader(fmt.Sprintf(`{"cents":%d}`, cents))
			w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, path, body)
			r.SetBasicAuth("ann", "")
			r.Header.Set("Idempotency-Key", key)
			mux.ServeHTTP(w, r)
			fmt.Println(w.Code)
		}
	}
	pay("/unprotected/payments", "order-1", 4200, 4200)
	pay("/payments", "order-2", 4200, 4200, 9900)
	pay("/payments", "order-3", 13, 13)
	// Output:
	// provider: charged 4200
	// 201
	// provider: charged 4200
	// 201
	// provider: charged 4200
	// 201
	// 201
	// 422
	// provider: charged 13
	// 502
	// 409
}
