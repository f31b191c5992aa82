package dynamo_test

import (
	"log/slog"
	"os"
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler))
	basetest.CollectLess()
	os.Exit(m.Run())
}
