package consumer_test

import (
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

func TestMain(m *testing.M) {
	basetest.CollectLess()
	m.Run()
}
