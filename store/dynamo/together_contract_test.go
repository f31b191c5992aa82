package dynamo_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/awstest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/store/storetest"
)

// together opens stores that put the writes of concurrent callers into one call.
func (e env) together() (dedupe.Store, error) {
	return dynamo.New(e.client, e.table, dynamo.Config{GroupCommit: true})
}

// statements does so for single writes too.
func (e env) statements(cfg dynamo.Config) (*dynamo.Store, error) {
	cfg.GroupCommit = true
	s, err := dynamo.New(e.client, e.table, cfg)
	if err != nil {
		return nil, err
	}
	return dynamo.AlwaysStatements(s), nil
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

func TestGroupCommitPassesTheStoresOwnChecks(t *testing.T) {
	t.Parallel()
	e := newEnv(t, clientOf(awstest.New(awstest.Config{})))
	var err error
	if e.store, err = e.statements(dynamo.Config{}); err != nil {
		t.Fatal(err)
	}
	for name, check := range checks() {
		t.Run(name, func(t *testing.T) { check(t, e) })
	}
}
