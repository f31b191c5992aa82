package main

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/queue"
)

// A response describes how a fakeBank handles one request.
type response struct {
	pays       bool
	status     int // 0 drops the connection
	body       string
	retryAfter string
}

// A fakeBank ignores idempotency keys. It gives the scripted responses first, and then pays every request.
type fakeBank struct {
	script, searches []response // REF in the body of a search stands for the requested reference
	listedAs         string     // the status that a search reports for a payment; "paid" by default
	emptyPages       int        // the number of pages that precede a search's results
	keeps            int        // how many characters of a reference the bank stores; all by default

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
	return bank{server.URL, provider.NewHTTPClient().Do}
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
		f.paid = append(f.paid, request.Reference[:min(len(request.Reference), cmp.Or(f.keeps, 100))])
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
	if page, _ := strconv.Atoi(r.FormValue("cursor")); page < f.emptyPages {
		_ = json.NewEncoder(w).Encode(map[string]any{"refunds": entries, "next": strconv.Itoa(page + 1)})
		return
	}
	for _, reference := range f.paid {
		if reference == r.FormValue("reference") {
			entries = append(entries, entry{ID: "re_1", Reference: reference, Status: cmp.Or(f.listedAs, "paid")})
		}
	}
	_ = json.NewEncoder(w).Encode(map[string]any{"refunds": entries})
}

func (r response) write(w http.ResponseWriter) {
	if r.status == 0 {
		panic(http.ErrAbortHandler)
	}
	if r.retryAfter != "" {
		w.Header().Set("Retry-After", r.retryAfter)
	}
	w.WriteHeader(r.status)
	_, _ = io.WriteString(w, r.body)
}

func (f *fakeBank) payments() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.paid)
}

func refund17() queue.Message {
	return consumertest.Message("refund-17", Refund{Charge: "ch_1", Cents: 4200})
}

// run processes a refund and its duplicate, and checks the result and the number of payments.
func run(t *testing.T, f *fakeBank, want consumertest.Status, wantPayments int) {
	t.Helper()
	m := refund17()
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
		"a gateway's 403":        {{pays: true, status: 403, body: "<h1>Forbidden</h1>"}},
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

// AtMostOnce has no lookup, so the refund completes only if the rejection proved that nothing was paid.
func TestRejectionIsRetriedWithoutASearch(t *testing.T) {
	t.Parallel()
	for _, rejection := range []response{
		{status: 401, body: `{"code":"invalid_token"}`},
		{status: 429, body: `{"code":"rate_limited"}`},
		{status: 403, body: `{"code":"invalid_token"}`},
		{status: 429, retryAfter: "2"},
		{status: 401, body: "<h1>Unauthorized</h1>"},
		{status: 429, body: "<h1>Slow down</h1>"},
	} {
		fake := &fakeBank{script: []response{rejection}}
		cfg := config(fake.start(t))
		cfg.Recovery = dedupe.AtMostOnce()
		if got := consumertest.New(t).Run(cfg, refund17()); got != consumertest.Completed || fake.payments() != 1 {
			t.Errorf("%+v: got %s with %d payments, want completed with 1", rejection, got, fake.payments())
		}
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

func TestDeclinedRequestInTheSearchDoesNotCountAsFound(t *testing.T) {
	t.Parallel()
	declined := response{status: 200, body: `{"refunds":[{"id":"re_0","reference":"REF","status":"declined"}]}`}
	run(t, &fakeBank{script: []response{{}}, searches: []response{declined}}, consumertest.Completed, 1)
}

func TestRefundOnALaterPageIsFound(t *testing.T) {
	t.Parallel()
	run(t, &fakeBank{script: []response{{pays: true}}, emptyPages: 2}, consumertest.Completed, 1)
	run(t, &fakeBank{script: []response{{pays: false}}, emptyPages: 2}, consumertest.Completed, 1)
}

func TestRefundIsFoundAtBankThatKeeps35Characters(t *testing.T) {
	t.Parallel()
	run(t, &fakeBank{script: []response{{pays: true}}, keeps: 35}, consumertest.Completed, 1)
}

// A worker that has already sent references with hyphens needs this lookup function before it drops them.
func TestSearchForBothFormsFindsAnyReference(t *testing.T) {
	t.Parallel()
	for _, withHyphens := range []bool{true, false} {
		fake := &fakeBank{script: []response{{pays: true}}}
		b := fake.start(t)
		findEither := func(ctx context.Context, q reconcile.Query) (string, bool, error) {
			if id, found, err := b.search(ctx, q.DownstreamKey); found || err != nil {
				return id, found, err
			}
			return b.search(ctx, reference(q.DownstreamKey))
		}
		cfg := config(b)
		cfg.Recovery = reconcile.Lookup(2*time.Minute, findEither)
		if withHyphens {
			cfg.Handler = consumer.Call(func(ctx context.Context, key string, _ Refund) (string, error) {
				return "re_1", b.call(ctx, http.MethodPost, "/refunds", []byte(`{"reference":"`+key+`"}`), new(entry))
			})
		}
		if got := consumertest.New(t).Run(cfg, refund17()); got != consumertest.Completed || fake.payments() != 1 {
			t.Errorf("hyphens %t: got %s with %d payments, want completed with 1", withHyphens, got, fake.payments())
		}
	}
}

func TestUnclearSearchDoesNotCountAsNotFound(t *testing.T) {
	t.Parallel()
	for _, search := range []response{
		{},
		{status: 503},
		{status: 404, body: `{"refunds":[]}`},
		{status: 200, body: "Back soon"},
		{status: 200, body: `{"error":"try again"}`},
		{status: 200, body: `null`},
		{status: 200, body: `{"refunds":[{"id":"re_0","reference":"REF","status":"declined"},
			{"id":"re_1","reference":"REF","status":"pending"}]}`},
	} {
		fake := &fakeBank{script: []response{{pays: true, status: 502}}, searches: []response{search}}
		run(t, fake, consumertest.Completed, 1)
	}
	run(t, &fakeBank{script: []response{{pays: true}}, listedAs: "in_review"}, consumertest.Unknown, 1)
}

func TestAnotherRefundInTheSearchDoesNotCountAsFound(t *testing.T) {
	t.Parallel()
	unfiltered := response{status: 200, body: `{"refunds":[{"id":"re_0","reference":"another","status":"paid"}]}`}
	run(t, &fakeBank{script: []response{{status: 502}}, searches: []response{unfiltered}}, consumertest.Completed, 1)
}

func TestRefundWaitsWhileBankIsDown(t *testing.T) {
	t.Parallel()
	down := bank{"http://127.0.0.1:1", provider.NewHTTPClient().Do} // Port 1 refuses connections.
	m := refund17()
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
