package storetest_test

import (
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
	"github.com/claimonce/claimonce/store/storetest"
)

// The test that every store has.
func TestMemoryKeepsTheContract(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	s := memstore.New() // a store on a database would be opened on one fresh table here
	storetest.Run(t, storetest.Harness{
		Open: func() (store.Store, error) { return s, nil },
	})
}
