//go:build long

package dynamo_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/awstest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/store/storetest"
)

func TestSDKOnlyKeepsTheContract(t *testing.T) {
	t.Parallel()
	wantContractKept(t, dynamo.Config{SDKOnly: true})
}

func TestReadFirstKeepsTheContract(t *testing.T) {
	t.Parallel()
	wantContractKept(t, dynamo.Config{ReadFirst: true})
}

// All rules with each write as a statement, and those about several workers where one that is alone makes the plain
// call.
func TestGroupCommitKeepsTheContract(t *testing.T) {
	t.Parallel()
	server := awstest.New(awstest.Config{})
	server.StaleReads(300 * time.Millisecond)
	e := newEnv(t, clientOf(server))
	statements := func(cfg dynamo.Config) func() (dedupe.Store, error) {
		return func() (dedupe.Store, error) { return e.statements(cfg) }
	}
	t.Run("statements only", func(t *testing.T) {
		t.Parallel()
		storetest.Run(t, storetest.Rig{Open: statements(dynamo.Config{}), DropResult: e.dropResult})
	})
	for name, open := range map[string]func() (dedupe.Store, error){
		"as it is": e.together, "read first": statements(dynamo.Config{ReadFirst: true}),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for _, rule := range storetest.Rules() {
				switch rule.Name {
				case "one winner of a claim", "one winner of an expired key", "expiry",
					"many keys at a time", "linearizable", "context ends during a call":
					if err := rule.Check(t.Context(),
						storetest.Rig{Open: open, Artifacts: t.ArtifactDir()}); err != nil {
						t.Error(err)
					}
				}
			}
		})
	}
}
