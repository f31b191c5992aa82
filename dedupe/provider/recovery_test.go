package provider_test

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
)

func findNothing(context.Context, reconcile.Query) (string, bool, error) { return "", false, nil }

// A gateway can replace the response to a payment with its own 403, and each retry would then pay again.
func TestOnly403IsInconclusiveAndOnlyIfARetryCouldPayAgain(t *testing.T) {
	t.Parallel()
	search := reconcile.Step("pay", findNothing)
	for name, r := range map[string]struct {
		recovery  dedupe.Recovery
		forbidden store.State
	}{
		"Lookup":              {reconcile.Lookup(time.Minute, search), inDoubt},
		"Void":                {reconcile.Void(time.Minute, search), inDoubt},
		"SameKey in a Lookup": {reconcile.Lookup(time.Minute, reconcile.SameKey("pay", time.Hour)), notStarted},
		"SameKey":             {dedupe.SameKey(time.Hour), notStarted},
		"AtMostOnce":          {dedupe.AtMostOnce(), inDoubt},
		"AtLeastOnce":         {dedupe.AtLeastOnce(), notStarted},
	} {
		for _, c := range []struct {
			status     int
			retryAfter string
			classifier provider.Classifier
			want       store.State
		}{
			{401, "", nil, notStarted},
			{403, "", nil, r.forbidden},
			{403, "2", always(nil), r.forbidden},
			{429, "", nil, notStarted},
			{429, "2", nil, notStarted},
			{429, "0", nil, notStarted},
			{403, "", always(dedupe.Unavailable), notStarted},
		} {
			client := dedupetest.NewClient(t, dedupetest.NewMapStore(), r.recovery, dedupe.Config{})
			got := dedupetest.ClaimAndRunHandler(t, client, func(ctx context.Context, op *dedupe.Operation) error {
				_, err := dedupe.Step(ctx, op, "pay", func(ctx context.Context, _ string) (string, error) {
					traceResponse(ctx)
					return "", c.classifier.StatusError(ctx, c.status, http.Header{"Retry-After": {c.retryAfter}}, nil)
				})
				return err
			})
			if got.State != c.want || got.Unavailable != (c.want == notStarted) {
				t.Errorf("%s, %d with Retry-After %q: got %v and unavailable %t, want %v",
					name, c.status, c.retryAfter, got.State, got.Unavailable, c.want)
			}
			if c.want == inDoubt && !strings.Contains(got.HandlerErr.Error(), "classifier") {
				t.Errorf("%s, %d: got %v, want advice to use a classifier", name, c.status, got.HandlerErr)
			}
		}
	}
}

func TestOnlyACallOutsideALookupIsToldToUseAStepsContext(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const advice = "a step's context"
		if err := provider.StatusError(t.Context(), 429, nil, nil); !strings.Contains(err.Error(), advice) {
			t.Errorf("outside a step: got %v, want advice about %s", err, advice)
		}
		var lookupErr error
		recovery := reconcile.Lookup(time.Minute, func(ctx context.Context, _ reconcile.Query) (string, bool, error) {
			lookupErr = provider.StatusError(ctx, 429, nil, nil)
			return "", false, lookupErr
		})
		client := dedupetest.NewClient(t, dedupetest.NewMapStore(), recovery, dedupe.Config{})
		for range 2 { // The second call runs the lookup.
			_, _ = dedupe.Do(t.Context(), client, dedupe.Key{Operation: "pay", ID: "1"}, []byte("null"), recovery,
				func(ctx context.Context, op *dedupe.Operation) (string, error) {
					return dedupe.Step(ctx, op, "pay", func(context.Context, string) (string, error) {
						return "", context.DeadlineExceeded
					})
				})
			time.Sleep(5 * time.Minute)
		}
		if lookupErr == nil || lookupErr.Error() != "provider: status 429" {
			t.Errorf("in a lookup: got %v, want only the status", lookupErr)
		}
	})
}
