package store_test

import "github.com/claimonce/claimonce/internal/testkit/ledgertest"

var (
	key         = ledgertest.Key
	newRegister = ledgertest.NewRegister
)
