package e2e_test

import (
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/gctest"
)

func TestMain(m *testing.M) {
	gctest.CollectLess()
	m.Run()
}
