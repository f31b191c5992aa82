//go:build long

package kafka_test

import (
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

func TestRebalanceChaosWithOtherProtocols(t *testing.T) {
	t.Parallel()
	for name, options := range map[string][]kgo.Opt{
		"eager": {kgo.Balancers(kgo.RangeBalancer())}, "consumer protocol": {kgo.ServerSideBalancer()},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { runChaos(t, basetest.FirstSeed(t), options) })
		})
	}
}
