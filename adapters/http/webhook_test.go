package edge_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	edge "github.com/claimonce/claimonce/adapters/http"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/memory"
)

func signed(r *http.Request, _ []byte) error {
	if r.URL.Query().Get("signature") != "good" {
		return errors.New("forged")
	}
	return nil
}

func justNow(*http.Request, []byte) (time.Time, error) { return time.Now(), nil }

// deliver sends "METHOD signature body" lines to a handler that fails on "down". It returns statuses and runs.
func deliver(t *testing.T, webhook *edge.WebhookConfig, lines ...string) (statuses string, runs int) {
	t.Helper()
	e, err := edge.New(memory.New(), edge.Config{OneTenant: true, Webhook: webhook}) // The default logger must do.
	if err != nil {
		t.Fatal(err)
	}
	h := e.Once("event", dedupe.AtLeastOnce(), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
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

func TestWebhookRunsOnceAlthoughItsRedeliveriesDiffer(t *testing.T) {
	t.Parallel()
	got, runs := deliver(t, &edge.WebhookConfig{Verify: signed, Key: edge.KeyField("/id"), CreatedAt: justNow},
		`POST bad {"id":"evt 1"}`, // A forged request must not use up the key.
		`GET bad {"id":"evt 1"}`,
		`POST good {"id":"evt 1","try":"down"}`,
		`POST good {"id":"evt 1","try":2}`,
		`POST good {"id":"evt 1","try":3}`,
		`POST bad {"id":"evt 1"}`, // It must not see the stored response.
		`POST good {}`,
		`POST good {"id":"a","id":"b"}`)
	if want := "401 401 502 204 204 401 400 400"; got != want || runs != 1 {
		t.Errorf("got %s with %d runs, want %s with one", got, runs, want)
	}
}

func TestWebhookComparesWhatTheApplicationChooses(t *testing.T) {
	t.Parallel()
	got, runs := deliver(t, &edge.WebhookConfig{
		Verify:    signed,
		CreatedAt: justNow,
		Key:       edge.KeyFunc(func(_ *http.Request, body []byte) (string, error) { return string(body[:1]), nil }),
		Compare:   func(_ *http.Request, body []byte) (any, error) { return body[1:2], nil },
	}, "POST good #ax", "POST good #ay", "POST good #bx", "POST good  ax")
	if want := "204 204 422 400"; got != want || runs != 1 {
		t.Errorf("got %s with %d runs, want %s with one", got, runs, want)
	}
}

func TestWebhookNeedsASignatureCheckAKeyAndATime(t *testing.T) {
	t.Parallel()
	_, err := edge.New(memory.New(), edge.Config{OneTenant: true, Webhook: &edge.WebhookConfig{}})
	for _, want := range []string{"Webhook.Verify", "Webhook.Key", "Webhook.CreatedAt"} {
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want a problem with %s", err, want)
		}
	}
}

func TestWebhookThatIsSentAgainAfterTheWindowDoesNotRunAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const window = 7 * 24 * time.Hour
		happened := time.Now()
		e, err := edge.New(memory.New(), edge.Config{
			OneTenant: true,
			Ledger:    dedupe.Config{Window: window},
			Webhook: &edge.WebhookConfig{
				Verify:    signed,
				Key:       edge.KeyField("/id"),
				CreatedAt: func(*http.Request, []byte) (time.Time, error) { return happened, nil },
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		runs := 0
		h := e.Once("event", dedupe.AtLeastOnce(), http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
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

func TestWebhookWithoutAReadableTimeDoesNotRun(t *testing.T) {
	t.Parallel()
	for name, createdAt := range map[string]func(*http.Request, []byte) (time.Time, error){
		"zero time": func(*http.Request, []byte) (time.Time, error) { return time.Time{}, nil },
		"error":     func(*http.Request, []byte) (time.Time, error) { return time.Now(), errors.New("no time") },
	} {
		webhook := &edge.WebhookConfig{Verify: signed, Key: edge.KeyField("/id"), CreatedAt: createdAt}
		if got, runs := deliver(t, webhook, `POST good {"id":"evt-1"}`); got != "400" || runs != 0 {
			t.Errorf("%s: got %s with %d runs, want 400 with none", name, got, runs)
		}
	}
}

// The senders' SDKs take the request, and read its body themselves.
func TestEachFunctionOfAWebhookCanReadTheBody(t *testing.T) {
	t.Parallel()
	const form = "account=a&id=7"
	read := func(r *http.Request) error {
		if body, _ := io.ReadAll(r.Body); string(body) != form {
			t.Errorf("got the body %q", body)
		}
		return nil
	}
	e, err := edge.New(memory.New(), edge.Config{
		Tenant: func(r *http.Request) string { return r.FormValue("account") },
		Webhook: &edge.WebhookConfig{
			Verify:    func(r *http.Request, _ []byte) error { return read(r) },
			Key:       edge.KeyFunc(func(r *http.Request, _ []byte) (string, error) { return "7", read(r) }),
			CreatedAt: func(r *http.Request, _ []byte) (time.Time, error) { return time.Now(), read(r) },
			Compare:   func(r *http.Request, _ []byte) (any, error) { return "", read(r) },
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/?account=a", strings.NewReader(form))
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	w := httptest.NewRecorder()
	e.Once("event", dedupe.AtLeastOnce(), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, r.FormValue("id"))
	})).ServeHTTP(w, r)
	if w.Body.String() != "7" {
		t.Errorf("the handler found %q in the form, want 7", w.Body)
	}
}

func TestWebhookFromMoreThanADayAheadIsRefused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for created, want := range map[time.Time]string{
			time.Now().Add(24 * time.Hour):             "204",
			time.Now().Add(24*time.Hour + time.Second): "400",
			time.Unix(time.Now().UnixMilli(), 0):       "400",
		} {
			createdAt := func(*http.Request, []byte) (time.Time, error) { return created, nil }
			webhook := &edge.WebhookConfig{Verify: signed, Key: edge.KeyField("/id"), CreatedAt: createdAt}
			if got, runs := deliver(t, webhook, `POST good {"id":"e"}`); got != want || (runs == 1) != (want == "204") {
				t.Errorf("%v: got %s with %d runs, want %s", created, got, runs, want)
			}
		}
	})
}
