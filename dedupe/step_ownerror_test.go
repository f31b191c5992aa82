package dedupe_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
)

type bankError struct{ code string }

func (e *bankError) Error() string { return e.code }

func TestHandlerNeverMatchesItsOwnDeclineAndIsToldWhy(t *testing.T) {
	t.Parallel()
	decline := dedupe.Permanent(fmt.Errorf("%w: %w", errNoFunds, &bankError{"51"}))
	for name, c := range map[string]struct {
		matches   func(error) bool
		wantLines int
	}{
		"Is":            {func(err error) bool { return errors.Is(err, errNoFunds) }, 1},
		"As":            {func(err error) bool { return errors.As(err, new(*bankError)) }, 1},
		"another error": {func(err error) bool { return errors.Is(err, io.EOF) }, 0},
	} {
		for _, followsTimeout := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", after a timeout: ", followsTimeout), func(t *testing.T) {
				forEachHarness(t, func(t *testing.T, w *harness) {
					if followsTimeout {
						w.faults["pay"] = []string{"lost"}
						_, _ = w.deliver(w.steps("pay"))
					}
					_, err := w.deliver(func(ctx context.Context, op *dedupe.Operation) (string, error) {
						_, err := dedupe.Step(ctx, op, "pay", func(context.Context, string) (string, error) {
							return "", decline
						})
						if c.matches(err) || c.matches(fmt.Errorf("again: %w", err)) ||
							errors.Is(err, dedupe.ErrDeclined) == followsTimeout || err.Error() != "no funds: 51" {
							t.Errorf("got %#v, want only the text, and ErrDeclined only if the decline is final", err)
						}
						return "", err
					})
					if c.matches(err) {
						t.Errorf("Do returned %v, which matches the step's own error", err)
					}
					if got := strings.Count(w.log.String(), "match dedupe.ErrDeclined"); got != c.wantLines {
						t.Errorf("got %d log lines with the fix, want %d", got, c.wantLines)
					}
				}, "Lookup", "SameKey")
			})
		}
	}
}

// A client that retries by itself gets a decline for its second request, because the first one has paid.
func TestDeclineOfASecondRequestInOneStepLosesItsValue(t *testing.T) {
	t.Parallel()
	bank := httptest.NewServer(http.NotFoundHandler())
	defer bank.Close()
	client := newClient(t, newMapStore(), dedupe.AtLeastOnce(), dedupe.Config{Logger: slog.New(slog.DiscardHandler)})
	_, err := dedupe.Do(t.Context(), client, key, body100, dedupe.AtLeastOnce(),
		func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return dedupe.Step(ctx, op, "pay", func(ctx context.Context, _ string) (string, error) {
				for range 2 {
					req, _ := http.NewRequestWithContext(ctx, http.MethodPost, bank.URL, strings.NewReader("{}"))
					if resp, err := bank.Client().Do(req); err == nil {
						_ = resp.Body.Close()
					}
				}
				return "", dedupe.Permanent(errNoFunds)
			})
		})
	if err == nil || errors.Is(err, errNoFunds) || !strings.Contains(err.Error(), "proves nothing: no funds") {
		t.Errorf("got %v, want an untrusted decline that has kept only its text", err)
	}
}
