package dynamo_test

import (
	"testing"

	"github.com/claimonce/claimonce/store/dynamo"
)

func TestGroupCommitCountsItsCalls(t *testing.T) {
	t.Parallel()
	inCrowd(t, dynamo.Config{}, func(t *testing.T, c crowd) {
		c.claims(t, 10)
		if calls, writes := c.store.Batches(); calls != few+1 || writes != few+10 {
			t.Errorf("%d calls with %d writes, want the %d that were held and one with the ten that waited",
				calls, writes, few)
		}
	})
}
