package dynamoaudit_test

import (
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/ops/audit/dynamoaudit"
)

func TestConsolesShareProposals(t *testing.T) {
	t.Parallel()
	consoletest.RunProposalTests(t, func(t *testing.T) consoletest.AuditTable {
		return newTable(t, clientOf(awstest.New()), dynamoaudit.Config{})
	})
}
