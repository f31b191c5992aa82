package dedupe_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/adapters/idemhttp"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
)

func TestMiddlewareDoesNotReturn402WhileStepOutcomeIsUnknown(t *testing.T) {
	t.Parallel()
	forEachHarness(t, func(t *testing.T, w *harness) {
		e, err := idemhttp.New(w.faultyStore, idemhttp.Config{
			SingleTenant: true,
			Dedupe:       dedupe.Config{Logger: slog.New(slog.DiscardHandler)},
		})
		if err != nil {
			t.Fatal(err)
		}
		w.faults["debit"] = []string{"timeout"}
		h := idemhttp.JSON(e, "pay", w.recovery, 201,
			func(ctx context.Context, op *dedupe.Operation, _ struct{}) (dedupe.Result, error) {
				if len(w.effects) > 0 { // The first debit left the balance too low.
					return dedupe.Result{Status: 402, Body: []byte("no funds")}, nil
				}
				_, err := w.step(ctx, op, "debit")
				return dedupe.Result{}, err
			})
		for range 2 {
			r, got := httptest.NewRequest(http.MethodPost, "/pay", strings.NewReader("{}")), httptest.NewRecorder()
			r.Header.Set("Idempotency-Key", "k-1234567890123456")
			r.Header.Set("Content-Type", "application/json")
			if h.ServeHTTP(got, r); got.Code == 402 {
				t.Errorf("the client got 402 %q although steps %v took effect", got.Body, w.effects)
			}
		}
	}, "SameKey")
}

// newCountingServer starts a server that counts the requests it receives.
func newCountingServer(t *testing.T) (url string, requests *atomic.Int32) {
	t.Helper()
	requests = new(atomic.Int32)
	s := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { requests.Add(1) }))
	t.Cleanup(s.Close)
	return s.URL, requests
}

// postAll makes a request to each URL, and stops at the first error.
func postAll(ctx context.Context, urls ...string) error {
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	for _, url := range urls {
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, http.NoBody)
		if err != nil {
			return err
		}
		resp, err := client.Do(req)
		if err != nil {
			return err
		}
		_ = resp.Body.Close()
	}
	return nil
}

func TestOnlyARequestToASecondHostRaisesAnAlert(t *testing.T) {
	t.Parallel()
	bank, _ := newCountingServer(t)
	books, bookings := newCountingServer(t)
	for second, alerts := range map[string]bool{books: true, bank: false} {
		var log bytes.Buffer
		var incidents outcome.Incident
		client := newClient(t, newMapStore(), dedupe.AtMostOnce(), dedupe.Config{
			Logger:  slog.New(slog.NewTextHandler(&log, nil)),
			Observe: func(_ context.Context, tr dedupe.Transition) { incidents |= tr.Incident },
		})
		run := inHandler(t, client, func(ctx context.Context, op *dedupe.Operation) error {
			_, err := dedupe.Step(ctx, op, "pay", func(ctx context.Context, _ string) (string, error) {
				return "id", postAll(ctx, bank, second)
			})
			return err
		})
		host, other := strings.TrimPrefix(bank, "http://"), strings.TrimPrefix(books, "http://")
		line := "alert=ClaimonceOperationsFailing cause=second_host step=pay host=" + host + " blocked_host=" + other
		if strings.Contains(log.String(), line) != alerts || (incidents&outcome.IncidentSecondHost != 0) != alerts {
			t.Errorf("got the incidents %q and the log %q, want alert=%t", incidents, &log, alerts)
		}
		if reason := run.Record.Reason; strings.Contains(reason, other+" after one to "+host) != alerts {
			t.Errorf("got the reason %q, want both hosts in it: %t", reason, alerts)
		}
		if run.State != store.StateUnknown || bookings.Load() != 0 {
			t.Errorf("got %v and %d bookings, want unknown and none", run.State, bookings.Load())
		}
	}
}

func TestExtraRequestsInAStepAreLogged(t *testing.T) {
	t.Parallel()
	bank, _ := newCountingServer(t)
	spare, _ := newCountingServer(t)
	for name, c := range map[string]struct {
		readOnly, urls []string
		want           string
	}{
		"one request":             {nil, []string{bank}, ""},
		"tokens and one request":  {[]string{bank, bank}, []string{bank}, ""},
		"a retry":                 {nil, []string{bank, bank}, "blocked a second HTTP request"},
		"a signed repeat":         {nil, []string{bank, bank}, "docs/providers.md#answer-a-challenge"},
		"a retry to another host": {nil, []string{bank, spare}, "blocked a second HTTP request"},
		"a retry with ReadOnly":   {[]string{bank, bank}, nil, "twice: all its requests used provider.ReadOnly"},
	} {
		var log bytes.Buffer
		runSingleStep(t, &log, func(ctx context.Context, _ string) (string, error) {
			return "id", errors.Join(postAll(provider.ReadOnly(ctx), c.readOnly...), postAll(ctx, c.urls...))
		})
		if got := log.String(); !strings.Contains(got, c.want) || c.want == "" && strings.Contains(got, "WARN") {
			t.Errorf("%s: got log %q, want %q", name, got, c.want)
		}
	}
}

// remoteStore is a record and blob store that makes an HTTP request for each call, as the AWS clients do.
type remoteStore struct {
	store.Store
	*dedupetest.MemoryBlobStore

	url string
}

func (r remoteStore) Load(ctx context.Context, k store.Key) (store.Record, error) {
	if err := postAll(ctx, r.url); err != nil {
		return store.Record{}, err
	}
	return r.Store.Load(ctx, k)
}

func (r remoteStore) CompareAndSwap(
	ctx context.Context, k store.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	if err := postAll(ctx, r.url); err != nil {
		return store.Record{}, err
	}
	return r.Store.CompareAndSwap(ctx, k, expect, next)
}

func (remoteStore) CheckAtStartup(context.Context) error { return nil }

func (r remoteStore) Put(ctx context.Context, id string, data []byte, expires time.Time) error {
	return errors.Join(postAll(ctx, r.url), r.MemoryBlobStore.Put(ctx, id, data, expires))
}

func (r remoteStore) Get(ctx context.Context, id string) ([]byte, error) {
	if err := postAll(ctx, r.url); err != nil {
		return nil, err
	}
	return r.MemoryBlobStore.Get(ctx, id)
}

type remoteSender struct{ url string }

func (remoteSender) Describe() store.SenderCapabilities { return store.SenderCapabilities{} }

func (remoteSender) Validate(store.OutboxBatch) error { return nil }

func (r remoteSender) Send(ctx context.Context, _ store.OutboxBatch) error {
	return postAll(ctx, r.url)
}

func TestNestedClientRequestsAreNeitherCountedNorBlocked(t *testing.T) {
	t.Parallel()
	url, _ := newCountingServer(t)
	aws := remoteStore{newMapStore(), dedupetest.NewMemoryBlobStore(), url}
	client := newClient(t, aws, dedupe.AtMostOnce(), dedupe.Config{
		Sender:  remoteSender{url},
		Results: dedupetest.NewResultStorage(t, results.Config{Blobs: aws}),
		Observe: func(ctx context.Context, _ dedupe.Transition) { _ = postAll(ctx, url) },
	})
	large := dedupetest.IncompressibleText(500 << 10)
	rec := runSingleStep(t, new(bytes.Buffer), func(ctx context.Context, _ string) (string, error) {
		for range 2 { // The second call is a replay.
			reply, err := dedupe.Do(ctx, client, key, body100, dedupe.AtMostOnce(),
				func(ctx context.Context, op *dedupe.Operation) (string, error) {
					return large, outbox.Send(ctx, op, dedupe.OutboxMessage{To: "mail", Body: []byte("{}")})
				})
			if err != nil || reply.Value != large {
				t.Errorf("got %d bytes and %v, want the result", len(reply.Value), err)
			}
		}
		if _, err := engine.FromClient(client).Load(ctx, key); err != nil {
			t.Error(err)
		}
		return "", dedupe.Permanent(errors.New("declined")) // ignored if the step counted multiple requests
	})
	if rec.State != store.StateFailed {
		t.Errorf("got %v (%s), want %v", rec.State, rec.Reason, store.StateFailed)
	}
}

func TestRequestBelongsToTheInnermostStep(t *testing.T) {
	t.Parallel()
	inSteps := func(ctx context.Context, op *dedupe.Operation, url string) (id string, err error) {
		for _, name := range []string{"debit", "credit"} {
			id, err = dedupe.Step(ctx, op, name, func(ctx context.Context, _ string) (string, error) {
				return "id", postAll(ctx, url)
			})
		}
		return id, err
	}
	withoutSteps := func(ctx context.Context, _ *dedupe.Operation, url string) (string, error) {
		return "id", postAll(ctx, url, url)
	}
	for name, c := range map[string]struct {
		inner    func(context.Context, *dedupe.Operation, string) (string, error)
		requests int32
	}{"two inner steps": {inSteps, 2}, "an inner handler without steps": {withoutSteps, 1}} {
		url, requests := newCountingServer(t)
		client := newClient(t, newMapStore(), dedupe.AtMostOnce(), dedupe.Config{})
		rec := runSingleStep(t, new(bytes.Buffer), func(ctx context.Context, _ string) (string, error) {
			_, _ = dedupe.Do(ctx, client, key, body100, dedupe.AtMostOnce(),
				func(ctx context.Context, op *dedupe.Operation) (string, error) { return c.inner(ctx, op, url) })
			return "", dedupe.NotCommitted(errors.New("untrue after the inner requests"))
		})
		if requests.Load() != c.requests || rec.State != store.StateUnknown {
			t.Errorf("%s: got %v after %d requests, want unknown after %d",
				name, rec.State, requests.Load(), c.requests)
		}
	}
}

func runSingleStep(t *testing.T, log *bytes.Buffer, effect func(context.Context, string) (string, error)) store.Record {
	reg := newMapStore()
	client := newClient(t, reg, dedupe.AtMostOnce(), dedupe.Config{Logger: slog.New(slog.NewTextHandler(log, nil))})
	_, _ = dedupe.Do(t.Context(), client, key, body100, dedupe.AtMostOnce(),
		func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return dedupe.Step(ctx, op, "pay", effect)
		})
	return reg.Get(key)
}
