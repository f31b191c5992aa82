//go:build long

package dynamo_test

import (
	"testing"

	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/storetest"
)

// The whole contract on a server that leaves the item out of refusals: the fallback is a read.
func TestStoreKeepsTheContractWhereRefusalsBringNoItem(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	storetest.Run(t, storetest.Rig{
		Open:              func() (store.Store, error) { return r.silent(t), nil },
		ReadsAfterRefusal: true,
	})
}
