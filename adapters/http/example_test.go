package edge_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"

	edge "github.com/claimonce/claimonce/adapters/http"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/memory"
)

func ExampleJSON() {
	e, err := edge.New(memory.New(), edge.Config{OneTenant: true})
	if err != nil {
		panic(err)
	}
	pay := func(_ context.Context, _ *dedupe.Operation, cents int) (string, error) {
		fmt.Println("charging", cents)
		return "ch_1", nil
	}
	mux := http.NewServeMux()
	mux.Handle("POST /payments", edge.JSON(e, "pay", dedupe.AtMostOnce(), http.StatusCreated, pay))

	for range 2 {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/payments", strings.NewReader("4200"))
		r.Header.Set("Idempotency-Key", "order-17")
		mux.ServeHTTP(w, r)
		fmt.Println(w.Code, w.Body, "replayed:", w.Header().Get("Idempotent-Replayed") == "true")
	}
	// Output:
	// charging 4200
	// 201 "ch_1" replayed: false
	// 201 "ch_1" replayed: true
}
