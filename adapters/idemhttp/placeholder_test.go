package idemhttp_test

import (
	"testing"

	"github.com/claimonce/claimonce/adapters/idemhttp"
	"github.com/claimonce/claimonce/store/memstore"
)

func TestKeyWithASchedulerPlaceholderIsTheClientsError(t *testing.T) {
	t.Parallel()
	h := newHarness(t, memstore.New(), func(c *idemhttp.Config) { c.KeyCharacters = "<>" })
	h.ServeInProcess(h.ProtectedHandler(say(200, "")))
	h.PostAndWantResponse("400 idempotency_key_missing", key("payout-<aws.scheduler.scheduled-time>"))
}
