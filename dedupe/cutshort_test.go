package dedupe_test

import (
	"context"
	"errors"
	"net/url"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/memory"
)

// An errgroup ends its context with the error of another goroutine, and net/http then returns that error.
func TestRequestThatItsCallerCutsShortStaysInDoubt(t *testing.T) {
	t.Parallel()
	ledger, err := dedupe.NewLedger(memory.New(), dedupe.Config{})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	_, err = dedupe.Do(ctx, ledger, key, hundred, dedupe.AtMostOnce(),
		func(ctx context.Context, _ *dedupe.Operation) (string, error) {
			cancel(errors.New("another goroutine has failed"))
			return "", dedupe.Unavailable(&url.Error{Op: "Post", URL: "https://bank.example", Err: context.Cause(ctx)})
		})
	if !errors.Is(err, dedupe.ErrOutcomePending) {
		t.Errorf("got %v, want the outcome to be pending", err)
	}
}
