package latelog_test

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/internal/latelog"
)

func TestEarlyWarningsAreBoundedAndTheFirstTargetWins(t *testing.T) {
	t.Parallel()
	late := latelog.New()
	for range 100 {
		late.Info("chatter")
		late.Warn("early")
	}
	var first, second strings.Builder
	latelog.Bind(late, slog.New(slog.NewTextHandler(&first, nil)))
	latelog.Bind(late, slog.New(slog.NewTextHandler(&second, nil)))
	late.With("queue", "q").Info("later")
	got := first.String()
	if strings.Count(got, "early") != 16 || !strings.Contains(got, "later queue=q") || second.Len() > 0 {
		t.Errorf("got %q and %q, want 16 early lines and the later one in the first", got, second.String())
	}
}
