package edge_test

import (
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/edgetest"
	"github.com/claimonce/claimonce/store/memory"
)

func TestAnswersInMemory(t *testing.T) {
	t.Parallel()
	edgetest.Answers(t, memory.New())
}
