package inheritedlog_test

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/internal/std/inheritedlog"
)

func TestDefaultLoggerIsUsedUntilFirstSetTarget(t *testing.T) {
	var standard, first, second strings.Builder
	slog.SetDefault(slog.New(slog.NewTextHandler(&standard, nil)))
	late := inheritedlog.New()
	late.Warn("early")
	inheritedlog.SetTarget(late, slog.New(slog.NewTextHandler(&first, nil)))
	inheritedlog.SetTarget(late, slog.New(slog.NewTextHandler(&second, nil)))
	late.With("queue", "q").Info("later")
	if !strings.HasSuffix(standard.String(), "early\n") || !strings.Contains(first.String(), "later queue=q") ||
		second.Len() > 0 {
		t.Errorf("got %q, %q and %q, want a line in each of the first two", &standard, &first, &second)
	}
}
