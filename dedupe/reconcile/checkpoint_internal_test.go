package reconcile

import (
	"encoding/json"
	"errors"
	"os"
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/testdiff"
)

// Two releases can share a checkpoint, and each reports the counts that the other has stored in it.
func TestCheckpointsOf829c3029bOpenWhole(t *testing.T) {
	t.Parallel()
	for file, waiting := range map[string]int{"payouts.json": 5, "burst.json": 6, "fallbacks.json": 2} {
		pinned := readPinnedCheckpoint(t, "../../tests/compat/829c3029b/"+file)
		var state checkpointState
		basetest.Must(t, json.Unmarshal(pinned, &state))
		basetest.WantEqual(t, "waiting payouts in "+file, state.Lists.LastCount.ByOperation["payout"].Waiting, waiting)
		rewritten, err := json.Marshal(state)
		var got, want any
		basetest.Must(t, errors.Join(err, json.Unmarshal(rewritten, &got), json.Unmarshal(pinned, &want)))
		if diff := testdiff.Diff(got, want); diff != "" {
			t.Errorf("%s: the rewritten checkpoint differs %s", file, diff)
		}
	}
}

// readPinnedCheckpoint returns the body of the checkpoint among a file's DynamoDB items.
func readPinnedCheckpoint(t *testing.T, path string) []byte {
	t.Helper()
	var table struct {
		Items []struct {
			ID     struct{ S string }
			Result struct {
				M struct{ Body struct{ B []byte } }
			} `json:"co_result"`
		}
	}
	data, err := os.ReadFile(path)
	basetest.Must(t, err)
	basetest.Must(t, json.Unmarshal(data, &table))
	for _, item := range table.Items {
		if item.ID.S == "0:6:payout~checkpoint-7f5f4709b25eb2ba980dcb46" {
			return item.Result.M.Body.B
		}
	}
	t.Fatalf("%s has no checkpoint", path)
	return nil
}
