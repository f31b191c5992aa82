package dynamo_test

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/ops/audit/dynamo"
)

// A table whose keys are others cannot hold a trail, which is told at the start and not when the first entries come.
func TestCheckNamesATableThatIsUnfit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		client := clientOf(awstest.New(awstest.Config{}))
		create(t, client, "other", "", "id", "S")
		table, err := dynamo.New(client, "other", dynamo.Config{})
		if err != nil {
			t.Fatal(err)
		}
		if err := table.Check(t.Context()); !errors.Is(err, dedupe.ErrSetup) {
			t.Errorf("got %v, want an error that only a person can mend", err)
		}
	})
}
