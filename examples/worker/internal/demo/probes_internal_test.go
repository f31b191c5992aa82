package demo

import (
	"errors"
	"testing"

	"github.com/claimonce/claimonce/consumer"
)

func TestProbeNamesTheProviderButNotItsError(t *testing.T) {
	t.Parallel()
	h := consumer.Health{Receiving: true, ProviderErr: errors.New("card 4242424242424242")}
	if got, want := state(h), "waiting for the provider"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
