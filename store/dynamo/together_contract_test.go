package dynamo_test

import (
	"testing"

	"github.com/claimonce/claimonce/awstest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/dynamo"
)

// together opens stores that put the writes of concurrent callers into one call.
func (e env) together() (dedupe.Store, error) {
	return dynamo.New(e.client, e.table, unhurried(dynamo.Config{GroupCommit: true}))
}

// statements does so for single writes too.
func (e env) statements(cfg dynamo.Config) (*dynamo.Store, error) {
	cfg.GroupCommit = true
	s, err := dynamo.New(e.client, e.table, unhurried(cfg))
	if err != nil {
		return nil, err
	}
	return dynamo.AlwaysStatements(s), nil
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
