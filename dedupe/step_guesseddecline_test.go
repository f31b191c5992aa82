package dedupe_test

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

// The 422 may mean "duplicate reference", so only a code that the program has listed is left to a lookup.
func TestDeclineByStatusAloneNeedsAnOperatorAfterAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	bank := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "account_closed", http.StatusUnprocessableEntity)
	}))
	defer bank.Close()
	recovery := reconcile.Lookup(time.Minute, func(context.Context, reconcile.Query) (string, bool, error) {
		return "", false, nil
	})
	for want, classify := range map[dedupe.Action]provider.Classifier{
		dedupe.ActionDeadLetter: nil,
		dedupe.ActionRetry:      func(provider.Response) provider.Classification { return dedupe.Permanent },
	} {
		records, key := memstore.New(), dedupe.Key{Operation: "pay", ID: "1"}
		client, err := dedupe.NewClient(records, dedupe.Config{Logger: slog.New(slog.DiscardHandler)})
		basetest.Must(t, err)
		pay := func(effect func(context.Context, string) (string, error)) dedupe.Action {
			reply, _ := dedupe.Do(t.Context(), client, key, []byte("null"), recovery,
				func(ctx context.Context, op *dedupe.Operation) (string, error) {
					return dedupe.Step(ctx, op, "pay", effect)
				})
			return reply.Action
		}
		pay(func(context.Context, string) (string, error) { return "", context.DeadlineExceeded })
		allowRetryAsALookupDoes(t, records, key)
		basetest.WantEqual(t, "action", pay(func(ctx context.Context, _ string) (string, error) {
			req, _ := http.NewRequestWithContext(ctx, http.MethodPost, bank.URL, strings.NewReader("{}"))
			resp, err := bank.Client().Do(req)
			if err == nil {
				defer func() { _ = resp.Body.Close() }()
			}
			return "", classify.Error(ctx, resp, err)
		}), want)
	}
}

// allowRetryAsALookupDoes skips the wait for a lookup, because a test with a real server has no fake clock.
func allowRetryAsALookupDoes(t *testing.T, records store.Store, key dedupe.Key) {
	t.Helper()
	rec, err := records.Load(t.Context(), key)
	basetest.Must(t, err)
	next := rec.Clone()
	next.State, next.UnknownEffect, next.Revision = store.StateRetryable, store.UnknownEffectResolved, "looked up"
	_, err = records.CompareAndSwap(t.Context(), key, store.AtRevision(rec.Revision), next)
	basetest.Must(t, err)
}
