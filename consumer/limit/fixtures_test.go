package limit_test

import (
	"testing"
	"testing/synctest"

	"github.com/claimonce/claimonce/internal/testkit/workertest"
)

var elapse = workertest.Elapse

type rig struct{ *workertest.Rig }

// inBubble runs a test with a rig in a synctest bubble, which ends only when no goroutine is left.
func inBubble(t *testing.T, f func(t *testing.T, r *rig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { f(t, &rig{workertest.NewRig(t)}) })
}
