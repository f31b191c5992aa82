package main

import (
	"cmp"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
)

// A response describes how a fakeBank handles one request.
type response struct {
	pays   bool
	status int // 0 drops the connection
	body   string
}

// A fakeBank ignores idempotency keys. It gives the scripted responses first, and then pays every request.
type fakeBank struct {
	script, searches []response // REF in the body of a search stands for the requested reference
	listedAs         string     // the status that a search reports for a payment; "paid" by default

	mu   sync.Mutex
	paid []string // the reference of each payment
}

func (f *fakeBank) start(t *testing.T) bank {
	t.Helper()
	mux := http.NewServeMux()
	mux.HandleFunc("POST /refunds", f.pay)
	mux.HandleFunc("GET /refunds", f.search)
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	return bank{server.URL}
}

func (f *fakeBank) pay(w http.ResponseWriter, r *http.Request) {
	var request struct{ Reference string }
	_ = json.NewDecoder(r.Body).Decode(&request)
	f.mu.Lock()
	defer f.mu.Unlock()
	next := response{pays: true, status: http.StatusOK, body: `{"id":"re_1","status":"paid"}`}
	if len(f.script) > 0 {
		next, f.script = f.script[0], f.script[1:]
	}
	if next.pays {
		f.paid = append(f.paid, request.Reference)
	}
	next.write(w)
}

func (f *fakeBank) search(w http.ResponseWriter, r *http.Request) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.searches) > 0 {
		next := f.searches[0]
		f.searches = f.searches[1:]
		next.body = strings.ReplaceAll(next.body, "REF", r.FormValue("reference"))
		next.write(w)
		return
	}
	entries := []entry{}
	for _, reference := range f.paid {
		if reference == r.FormValue("reference") {
			entries = append(entries, entry{ID: "re_1", Reference: reference, Status: cmp.Or(f.listedAs, "paid")})
		}
	}
	_ = json.NewEncoder(w).Encode(entries)
}

func (r response) write(w http.ResponseWriter) {
	if r.status == 0 {
		panic(http.ErrAbortHandler)
	}
	w.WriteHeader(r.status)
	_, _ = io.WriteString(w, r.body)
}

func (f *fakeBank) payments() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.paid)
}

// run processes a refund and its duplicate, and checks the result and the number of payments.
func run(t *testing.T, f *fakeBank, want consumertest.Status, wantPayments int) {
	t.Helper()
	m := consumertest.Message("refund-17", Refund{Charge: "ch_1", Cents: 4200})
	if got := consumertest.New(t).Run(config(f.start(t)), m, m); got != want || f.payments() != wantPayments {
		t.Errorf("got %s with %d payments, want %s with %d", got, f.payments(), want, wantPayments)
	}
}

func TestRefundIsPaidOnceWhateverTheBankResponds(t *testing.T) {
	t.Parallel()
	for name, script := range map[string][]response{
		"pending":                {{pays: true, status: 200, body: `{"id":"re_1","status":"pending"}`}},
		"an unrecognized status": {{pays: true, status: 200, body: `{"id":"re_1","status":"in_review"}`}},
		"a lost response":        {{pays: true}},
		"a lost request":         {{}},
		"a 502 after paying":     {{pays: true, status: 502}},
		"an unfamiliar 400":      {{pays: true, status: 400, body: `{"code":"duplicate_reference"}`}},
		"an unfamiliar 402":      {{pays: true, status: 402}},
		"an unfamiliar 422":      {{pays: true, status: 422}},
		"a maintenance page":     {{status: 200, body: "Back soon"}},
		"a 429 and a 503":        {{status: 429}, {status: 503}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			run(t, &fakeBank{script: script}, consumertest.Completed, 1)

			// Without a lookup, the refund may need an operator, but it is still never declined or paid twice.
			fake, want := &fakeBank{script: script}, consumertest.Unknown
			if name == "pending" {
				want = consumertest.Completed
			}
			cfg := config(fake.start(t))
			cfg.Recovery = dedupe.AtMostOnce()
			got := consumertest.New(t).Run(cfg, consumertest.Message("refund-17", Refund{Charge: "ch_1", Cents: 1}))
			if got != want || fake.payments() > 1 {
				t.Errorf("AtMostOnce: got %s with %d payments, want %s with at most 1", got, fake.payments(), want)
			}
		})
	}
}

func TestDeclineFailsTheRefund(t *testing.T) {
	t.Parallel()
	for _, decline := range []response{
		{status: 402, body: `{"code":"charge_disputed"}`},
		{status: 200, body: `{"code":"charge_disputed"}`},
		{status: 200, body: `{"id":"re_1","status":"declined"}`},
	} {
		run(t, &fakeBank{script: []response{decline}}, consumertest.DeadLettered, 0)
	}
}

func TestLostDeclineWaitsForAnOperator(t *testing.T) {
	t.Parallel()
	fake := &fakeBank{
		script:   []response{{}, {status: 402, body: `{"code":"charge_disputed"}`}},
		searches: []response{{status: 200, body: `[{"id":"re_1","reference":"REF","status":"declined"}]`}},
	}
	run(t, fake, consumertest.Unknown, 0)
}

func TestUnclearSearchDoesNotCountAsNotFound(t *testing.T) {
	t.Parallel()
	for _, search := range []response{
		{},
		{status: 503},
		{status: 404, body: `[]`},
		{status: 200, body: "Back soon"},
		{status: 200, body: `{"error":"try again"}`},
		{status: 200, body: `null`},
		{status: 200, body: `[{"id":"re_0","reference":"REF","status":"declined"},
			{"id":"re_1","reference":"REF","status":"pending"}]`},
	} {
		fake := &fakeBank{script: []response{{pays: true, status: 502}}, searches: []response{search}}
		run(t, fake, consumertest.Completed, 1)
	}
	run(t, &fakeBank{script: []response{{pays: true}}, listedAs: "in_review"}, consumertest.Unknown, 1)
}

func TestAnotherRefundInTheSearchDoesNotCountAsFound(t *testing.T) {
	t.Parallel()
	unfiltered := response{status: 200, body: `[{"id":"re_0","reference":"another","status":"paid"}]`}
	run(t, &fakeBank{script: []response{{status: 502}}, searches: []response{unfiltered}}, consumertest.Completed, 1)
}

func TestRefundWaitsWhileBankIsDown(t *testing.T) {
	t.Parallel()
	down := bank{"http://127.0.0.1:1"} // Port 1 refuses connections.
	m := consumertest.Message("refund-17", Refund{Charge: "ch_1", Cents: 4200})
	if got := consumertest.New(t).Run(config(down), m); got != consumertest.Waiting {
		t.Errorf("got %s, want %s", got, consumertest.Waiting)
	}
}

func TestRefundWithoutAmountIsNotSent(t *testing.T) {
	t.Parallel()
	fake := &fakeBank{}
	got := consumertest.New(t).Run(config(fake.start(t)), consumertest.Message("refund-17", `{"charge":"ch_1"}`))
	if got != consumertest.DeadLettered || fake.payments() != 0 {
		t.Errorf("got %s with %d payments, want dead-lettered with none", got, fake.payments())
	}
}
