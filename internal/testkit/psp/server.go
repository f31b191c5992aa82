package psp

import (
	"encoding/json"
	"errors"
	"net/http"
)

// ServeHTTP implements [http.Handler]:
//
//	POST /payments          a Payment          200 a Receipt, 402 declined, 410 voided, 503 down
//	GET  /payments?key=K                       200 a list of Receipts; without a key, of all
//	POST /voids             {"key": "…"}       200 a list of Receipts: what was paid before; 501 if it cannot void
//	GET  /late                                 200 the number of late requests still in transit
func (p *Provider) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch r.Method + " " + r.URL.Path {
	case "POST /payments":
		var pay Payment
		if !read(w, r, &pay) {
			return
		}
		got, err := p.pay(r.Context(), pay)
		answer(w, got, err)
	case "GET /payments":
		answer(w, p.find(r.URL.Query().Get("key")), nil)
	case "POST /voids":
		var pay Payment
		if !read(w, r, &pay) {
			return
		}
		got, err := p.void(pay.Key)
		answer(w, got, err)
	case "GET /late":
		answer(w, p.onTheirWay(), nil)
	default:
		http.NotFound(w, r)
	}
}

func read(w http.ResponseWriter, r *http.Request, pay *Payment) bool {
	err := json.NewDecoder(http.MaxBytesReader(w, r.Body, 64<<10)).Decode(pay)
	if err == nil && pay.Key == "" {
		err = errors.New("a key is required")
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return false
	}
	return true
}

// statuses are how errors cross the wire, in both directions.
func statuses() map[int]error {
	return map[int]error{
		http.StatusPaymentRequired:    ErrDeclined,
		http.StatusGone:               ErrVoided,
		http.StatusServiceUnavailable: ErrDown,
		http.StatusNotImplemented:     ErrNoVoid,
	}
}

func answer(w http.ResponseWriter, v any, err error) {
	if errors.Is(err, errLost) {
		panic(http.ErrAbortHandler) // drops the connection
	}
	for status, known := range statuses() {
		if errors.Is(err, known) {
			http.Error(w, err.Error(), status)
			return
		}
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(v) // fails only if the client is gone
}
