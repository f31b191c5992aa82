package dynamo_test

import (
	"os"
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/gctest"
)

func TestMain(m *testing.M) {
	gctest.CollectLess()
	os.Exit(m.Run())
}
