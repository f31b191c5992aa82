package idemhttp_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/adapters/idemhttp"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/testkit/idemhttptest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

func signed(r *http.Request, _ []byte) error {
	if r.URL.Query().Get("signature") != "good" {
		return errors.New("forged")
	}
	return nil
}

func justNow(*http.Request, []byte) (time.Time, error) { return time.Now(), nil }

// deliver sends one webhook request for each line, given as "METHOD signature body". The handler fails if the body
// contains "down". deliver returns the space-separated status codes and the number of successful handler runs.
func deliver(t *testing.T, webhook *idemhttp.WebhookConfig, lines ...string) (statuses string, runs int) {
	t.Helper()
	// Leave Logger unset to check that the default works.
	m, err := idemhttp.New(memstore.New(), idemhttp.Config{SingleTenant: true, Webhook: webhook})
	if err != nil {
		t.Fatal(err)
	}
	h := m.Once("event", dedupe.AtLeastOnce(), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); strings.Contains(string(body), "down") {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		runs++
		w.WriteHeader(http.StatusNoContent)
	}))
	for _, line := range lines {
		part, w := strings.SplitN(line, " ", 3), httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), part[0], "/?signature="+part[1],
			strings.NewReader(part[2])))
		statuses += fmt.Sprint(w.Code, " ")
	}
	return strings.TrimSpace(statuses), runs
}

func TestWebhookRunsOnceEvenIfRedeliveriesDiffer(t *testing.T) {
	t.Parallel()
	got, runs := deliver(t, &idemhttp.WebhookConfig{Verify: signed, Key: idemhttp.KeyField("/id"), CreatedAt: justNow},
		`POST bad {"id":"evt 1"}`, // A forged request must not use up the key.
		`GET bad {"id":"evt 1"}`,
		`POST good {"id":"evt 1","try":"down"}`,
		`POST good {"id":"evt 1","try":2}`,
		`POST good {"id":"evt 1","try":3}`,
		`POST bad {"id":"evt 1"}`, // A forged request must not get the stored response.
		`POST good {}`,
		`POST good {"id":"a","id":"b"}`)
	if want := "401 401 502 204 204 401 400 400"; got != want || runs != 1 {
		t.Errorf("got %s with %d runs, want %s with one", got, runs, want)
	}
}

func TestWebhookUsesCustomFingerprintInput(t *testing.T) {
	t.Parallel()
	got, runs := deliver(t, &idemhttp.WebhookConfig{
		Verify:    signed,
		CreatedAt: justNow,
		Key: idemhttp.KeyFunc(func(_ *http.Request, body []byte) (string, error) {
			return string(body[:1]), nil
		}),
		FingerprintInput: func(_ *http.Request, body []byte) (any, error) { return body[1:2], nil },
	}, "POST good #ax", "POST good #ay", "POST good #bx", "POST good  ax")
	if want := "204 204 422 400"; got != want || runs != 1 {
		t.Errorf("got %s with %d runs, want %s with one", got, runs, want)
	}
}

func TestWebhookRequiresVerifyKeyAndCreatedAt(t *testing.T) {
	t.Parallel()
	_, err := idemhttp.New(memstore.New(), idemhttp.Config{SingleTenant: true, Webhook: &idemhttp.WebhookConfig{}})
	for _, want := range []string{"Webhook.Verify", "Webhook.Key", "Webhook.CreatedAt"} {
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want an error that mentions %s", err, want)
		}
	}
}

func TestWebhookRedeliveredAfterWindowDoesNotRunAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const window = 7 * 24 * time.Hour
		happened := time.Now()
		m, err := idemhttp.New(memstore.New(), idemhttp.Config{
			SingleTenant: true,
			Dedupe:       dedupe.Config{Window: window},
			Webhook: &idemhttp.WebhookConfig{
				Verify:    signed,
				Key:       idemhttp.KeyField("/id"),
				CreatedAt: func(*http.Request, []byte) (time.Time, error) { return happened, nil },
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		runs := 0
		h := m.Once("event", dedupe.AtLeastOnce(), http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			runs++
			w.WriteHeader(http.StatusNoContent)
		}))
		for _, want := range []int{http.StatusNoContent, http.StatusGone} {
			w, body := httptest.NewRecorder(), strings.NewReader(`{"id":"evt-1"}`)
			h.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/?signature=good", body))
			if w.Code != want || runs != 1 {
				t.Errorf("got status %d after %d runs, want %d after one", w.Code, runs, want)
			}
			<-time.After(10 * window)
		}
	})
}

func TestWebhookWithoutValidTimestampIsRejected(t *testing.T) {
	t.Parallel()
	for name, createdAt := range map[string]func(*http.Request, []byte) (time.Time, error){
		"zero time": func(*http.Request, []byte) (time.Time, error) { return time.Time{}, nil },
		"error":     func(*http.Request, []byte) (time.Time, error) { return time.Now(), errors.New("no time") },
	} {
		webhook := &idemhttp.WebhookConfig{Verify: signed, Key: idemhttp.KeyField("/id"), CreatedAt: createdAt}
		if got, runs := deliver(t, webhook, `POST good {"id":"evt-1"}`); got != "400" || runs != 0 {
			t.Errorf("%s: got %s with %d runs, want 400 with none", name, got, runs)
		}
	}
}

// Some webhook senders never redeliver an event after a 4xx, so a temporary failure must result in a 5xx.
func TestEveryWebhookCallbackCanRequestRetry(t *testing.T) {
	t.Parallel()
	failIn := func(name string, body []byte) error {
		if string(body) == name {
			return dedupe.RetryAfter(errors.New("down"), 0)
		}
		return nil
	}
	got, runs := deliver(t, &idemhttp.WebhookConfig{
		Verify: func(_ *http.Request, b []byte) error { return failIn("verify", b) },
		Key: idemhttp.KeyFunc(func(_ *http.Request, b []byte) (string, error) {
			return "7", failIn("key", b)
		}),
		CreatedAt:        func(_ *http.Request, b []byte) (time.Time, error) { return time.Now(), failIn("time", b) },
		FingerprintInput: func(_ *http.Request, b []byte) (any, error) { return "", failIn("input", b) },
	}, "POST good verify", "POST good key", "POST good time", "POST good input", "POST good none")
	if want := "500 500 500 500 204"; got != want || runs != 1 {
		t.Errorf("got %s with %d runs, want %s with one", got, runs, want)
	}
}

// Webhook providers' SDKs take an *http.Request and read the body themselves.
func TestEveryWebhookCallbackCanReadBody(t *testing.T) {
	t.Parallel()
	const form = "account=a&id=7"
	read := func(r *http.Request) error {
		if body, _ := io.ReadAll(r.Body); string(body) != form {
			t.Errorf("got the body %q", body)
		}
		return nil
	}
	m, err := idemhttp.New(memstore.New(), idemhttp.Config{
		Tenant: func(r *http.Request) string { return r.FormValue("account") },
		Webhook: &idemhttp.WebhookConfig{
			Verify:           func(r *http.Request, _ []byte) error { return read(r) },
			Key:              idemhttp.KeyFunc(func(r *http.Request, _ []byte) (string, error) { return "7", read(r) }),
			CreatedAt:        func(r *http.Request, _ []byte) (time.Time, error) { return time.Now(), read(r) },
			FingerprintInput: func(r *http.Request, _ []byte) (any, error) { return "", read(r) },
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/?account=a", strings.NewReader(form))
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	w := httptest.NewRecorder()
	m.Once("event", dedupe.AtLeastOnce(), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, r.FormValue("id"))
	})).ServeHTTP(w, r)
	if w.Body.String() != "7" {
		t.Errorf("the handler found %q in the form, want 7", w.Body)
	}
}

func TestWebhookDatedOverADayInTheFutureIsRejected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for created, want := range map[time.Time]string{
			time.Now().Add(24 * time.Hour):             "204",
			time.Now().Add(24*time.Hour + time.Second): "400",
			time.Unix(time.Now().UnixMilli(), 0):       "400",
		} {
			createdAt := func(*http.Request, []byte) (time.Time, error) { return created, nil }
			webhook := &idemhttp.WebhookConfig{Verify: signed, Key: idemhttp.KeyField("/id"), CreatedAt: createdAt}
			if got, runs := deliver(t, webhook, `POST good {"id":"e"}`); got != want || (runs == 1) != (want == "204") {
				t.Errorf("%v: got %s with %d runs, want %s", created, got, runs, want)
			}
		}
	})
}

// The following tests check which responses are final for a webhook event, assuming that the sender redelivers the
// event until it gets a 2xx.

// newWebhookHarness returns a harness that treats the default request as a webhook event.
func newWebhookHarness(t *testing.T, recovery dedupe.Recovery) *harness {
	t.Helper()
	id := func(r *http.Request, _ []byte) (string, error) { return r.Header.Get("Idempotency-Key"), nil }
	verify := func(*http.Request, []byte) error { return nil }
	return newHarness(t, memstore.New(), func(c *idemhttp.Config) {
		c.Webhook = &idemhttp.WebhookConfig{Verify: verify, Key: idemhttp.KeyFunc(id), CreatedAt: justNow}
	}).under(recovery)
}

// serveResult serves a JSON handler that returns err and a result with the given status.
func (h *harness) serveResult(status int, err error) {
	handle := func(context.Context, *dedupe.Operation, order) (dedupe.Result, error) {
		h.Runs.Add(1)
		return dedupe.Result{Status: status}, err
	}
	h.ServeInProcess(idemhttp.JSON(h.Middleware, "pay", h.Recovery, 201, handle))
}

func TestRejectedWebhookRunsOnRedelivery(t *testing.T) {
	t.Parallel()
	for _, recovery := range []dedupe.Recovery{dedupe.AtLeastOnce(), dedupetest.RecoveryWithoutLookups()} {
		for _, status := range []int{400, 402, 404, 409, 410, 422} {
			h := newWebhookHarness(t, recovery)
			h.ServeInProcess(h.ProtectedHandler(say(status, "no such order")))
			h.PostAndWantResponse(strconv.Itoa(status))
			if !strings.Contains(h.Log.String(), "status="+strconv.Itoa(status)) {
				t.Errorf("got the log %q, want it to report the rejection with status %d", &h.Log, status)
			}
			h.ServeInProcess(h.ProtectedHandler(say(204, "")))
			h.PostAndWantResponse("204")
			h.PostAndWantResponse("204 replayed")
			h.WantStateAndRuns(store.StateCompleted, 2)
		}
	}
}

// Many handlers respond with 400 to any error, even one that occurs after the side effect.
func TestWebhookWithoutStepsRunsAtMostOnceEvenIfRejected(t *testing.T) {
	t.Parallel()
	for _, status := range []int{400, 402, 409, 410, 422} {
		h := newWebhookHarness(t, dedupe.AtMostOnce())
		h.ServeInProcess(h.ProtectedHandler(say(status, "the mail could not be sent")))
		h.PostAndWantResponse(pending)
		h.PostAndWantResponse(pending)
		h.WantStateAndRuns(store.StateUnknown, 1)
	}
}

// An event can arrive before the order that it refers to. The handler then rejects it without running any step.
func TestAtMostOnceWebhookCanRequestRedelivery(t *testing.T) {
	t.Parallel()
	h := newWebhookHarness(t, dedupe.AtMostOnce())
	h.ServeInProcess(h.ProtectedHandler(say(http.StatusTooEarly, "the order is not here yet")))
	h.PostAndWantResponse("425")
	h.ServeInProcess(h.ProtectedHandler(say(http.StatusCreated, "done")))
	h.PostAndWantResponse("201")
}

func TestWebhookRejectedByJSONHandlerRunsOnRedelivery(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		status int
		err    error
		want   string
	}{
		{0, idemhttp.Fail(409, "no_order", "The order is not here yet."), "409 no_order"},
		{409, nil, "409"},
		{503, nil, "503 retry"},
	} {
		h := newWebhookHarness(t, dedupe.AtLeastOnce())
		h.serveResult(c.status, c.err)
		h.PostAndWantResponse(c.want)
		h.serveResult(0, nil)
		h.PostAndWantResponse("201")
		h.WantStateAndRuns(store.StateCompleted, 2)
	}
}

func TestUndecodableWebhookRunsAfterBodyTypeIsFixed(t *testing.T) {
	t.Parallel()
	h := newWebhookHarness(t, dedupe.AtLeastOnce())
	h.serveResult(409, nil)
	h.PostAndWantResponse("409")
	stricter := func(context.Context, *dedupe.Operation, struct{ Cents string }) (int, error) { panic("ran") }
	h.ServeInProcess(idemhttp.JSON(h.Middleware, "pay", h.Recovery, 201, stricter))
	h.PostAndWantResponse("400 body_malformed")
	h.serveResult(0, nil)
	h.PostAndWantResponse("201")
}

func TestWebhookIsNotRetriedAfterPermanentError(t *testing.T) {
	t.Parallel()
	h := newWebhookHarness(t, dedupe.AtLeastOnce())
	h.serveResult(0, dedupe.Permanent(errDown))
	h.PostAndWantResponse("422 operation_failed")
	h.PostAndWantResponse("422 operation_failed replayed")
	h.WantStateAndRuns(store.StateFailed, 1)
}

func TestRejectedWebhookDoesNotRepeatCompletedStep(t *testing.T) {
	t.Parallel()
	for mode, recovery := range dedupetest.RecoveryByMode {
		h, shipped := newWebhookHarness(t, recovery), 0
		ship := func(_ http.ResponseWriter, req *http.Request) {
			op := idemhttp.Operation(req)
			_, _ = dedupe.Step(req.Context(), op, "ship", func(context.Context, string) (string, error) {
				shipped++
				return "parcel-5", nil
			})
		}
		h.ServeInProcess(h.ProtectedHandler(ship, say(409, "")))
		h.PostAndWantResponse(pending)
		h.PostAndWantResponse(pending)
		h.ServeInProcess(h.ProtectedHandler(ship, say(204, "")))
		h.PostAndWantResponse("204")
		if shipped != 1 {
			t.Errorf("%s: shipped %d times, want once", mode, shipped)
		}
	}
}

func TestWebhookCanSucceedAfterDeclinedStep(t *testing.T) {
	t.Parallel()
	for _, recovery := range dedupetest.RecoveryByMode {
		h := newWebhookHarness(t, recovery)
		h.ServeInProcess(h.ProtectedHandler(idemhttptest.Decline, say(402, "")))
		h.PostAndWantResponse("402")
		h.ServeInProcess(h.ProtectedHandler(charge, say(204, "")))
		h.PostAndWantResponse("204")
	}
}

func TestWebhookRejectionDoesNotResolveUnknownOutcome(t *testing.T) {
	t.Parallel()
	h := newWebhookHarness(t, dedupe.AtMostOnce())
	h.ServeInProcess(h.ProtectedHandler(loseResponse, say(409, "")))
	h.PostAndWantResponse(pending)
	h.PostAndWantResponse(pending)
	h.WantStateAndRuns(store.StateUnknown, 1)

	for _, doubt := range []error{dedupe.Unknown(errDown), context.DeadlineExceeded} {
		h = newWebhookHarness(t, dedupe.AtMostOnce())
		h.serveResult(0, errors.Join(doubt, idemhttp.Fail(409, "no_order", "")))
		h.PostAndWantResponse(pending)
		h.PostAndWantResponse(pending)
		h.WantStateAndRuns(store.StateUnknown, 1)
	}
}

// A redirect is ambiguous: it may lead to a receipt because the work was done, or to a login page because it was not.
func TestRedirectedWebhookNeedsAttention(t *testing.T) {
	t.Parallel()
	for _, recovery := range dedupetest.RecoveryByMode {
		for _, status := range []int{301, 302, 303} {
			h := newWebhookHarness(t, recovery)
			h.ServeInProcess(h.ProtectedHandler(say(status, "")))
			h.PostAndWantResponse(pending)
			h.PostAndWantResponse(pending)
			if h.WantStateAndRuns(store.StateUnknown, 1).Attention.Reasons == 0 {
				t.Errorf("%d: the record was not marked as needing attention", status)
			}
		}
	}
}

func TestWebhookHandlerThatWritesNoResponseRunsOnce(t *testing.T) {
	t.Parallel()
	h := newWebhookHarness(t, dedupe.AtLeastOnce())
	h.ServeInProcess(h.ProtectedHandler())
	for range 8 {
		h.Post()
	}
	h.WantStateAndRuns(store.StateUnknown, 1)
}

// Losing the lease cancels the handler's downstream call, and many handlers respond to any failed call with a 4xx.
func TestWebhookRejectionAfterLostLeaseLeavesOutcomeUnknown(t *testing.T) {
	t.Parallel()
	for _, err := range []error{nil, idemhttp.Fail(400, "not_paid", "")} {
		synctest.Test(t, func(t *testing.T) {
			h := newWebhookHarness(t, dedupe.AtMostOnce())
			pay := func(ctx context.Context, _ *dedupe.Operation, _ order) (dedupe.Result, error) {
				h.Runs.Add(1)
				h.StoreDown.Store(true)
				<-ctx.Done() // The payment was sent, but its response never arrives.
				h.StoreDown.Store(false)
				return dedupe.Result{Status: http.StatusBadRequest}, err
			}
			h.ServeInProcess(idemhttp.JSON(h.Middleware, "pay", h.Recovery, 201, pay))
			h.PostAndWantResponse(pending)
			h.PostAndWantResponse(pending)
			h.WantStateAndRuns(store.StateUnknown, 1)
		})
	}
}

func TestEachRejectedWebhookIsLoggedOnceWithoutItsBody(t *testing.T) {
	t.Parallel()
	const event = `{"id":"e-1","card":"secret"}`
	for _, c := range []struct {
		signature, body string
		status          int
		want            string
	}{
		{"good", event, http.StatusNoContent, ""},
		{"good", event, http.StatusTooEarly, "handler_status=425"},
		{"secret", event, http.StatusNoContent, "status=401 problem=signature_invalid"},
		{"good", `{"card":"secret"}`, http.StatusNoContent, "status=400 problem=idempotency_key_missing"},
		{"good", `{"id":["secret"]}`, http.StatusNoContent, "status=400 problem=idempotency_key_malformed"},
		{"good", strings.Repeat("secret", 1<<18), http.StatusNoContent, "status=413 problem=body_too_large"},
	} {
		var log strings.Builder
		m, err := idemhttp.New(memstore.New(), idemhttp.Config{
			SingleTenant: true, Dedupe: dedupe.Config{Logger: slog.New(slog.NewTextHandler(&log, nil))},
			Webhook: &idemhttp.WebhookConfig{Verify: signed, Key: idemhttp.KeyField("/id"), CreatedAt: justNow},
		})
		if err != nil {
			t.Fatal(err)
		}
		respond := func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(c.status) }
		r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/?signature="+c.signature,
			strings.NewReader(c.body))
		m.Once("event", dedupe.AtLeastOnce(), http.HandlerFunc(respond)).ServeHTTP(httptest.NewRecorder(), r)
		got, lines := log.String(), min(len(c.want), 1)
		leaks := strings.Contains(strings.ReplaceAll(got, "check the secret", ""), "secret")
		if strings.Count(got, "\n") != lines || !strings.Contains(got, c.want) || leaks {
			t.Errorf("got the log %q, want %d lines with %q and no request data", got, lines, c.want)
		}
	}
}
