package sqs_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/adapters/adaptertest"
	adapter "github.com/claimonce/claimonce/adapters/sqs"
)

func TestContractOfAFIFOQueue(t *testing.T) {
	t.Parallel()
	rig := contractRig(t, inProcess, adapter.Config{}, true, 30*time.Second)
	rig.FakeTime = true
	adaptertest.Run(t, rig)
}
