package kafka_test

import (
	"log/slog"
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler))
	basetest.CollectLess()
	m.Run()
}
