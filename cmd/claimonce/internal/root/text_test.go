package root_test

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/recordjson"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

const hostile = "a'\x1b[2J\a\r\u009b\u202e\U000e0001\nforged"

func wantTerminalSafe(t *testing.T, out string) {
	t.Helper()
	if strings.ContainsAny(out, "\x1b\a\r\u009b\u202e\U000e0001") || strings.Contains(out, "\nforged") {
		t.Errorf("got %q, want no control character and no forged line", out)
	}
}

// dedupe.Client would reject this tenant, but another program could write it to the table directly.
func TestTenantCannotInjectTerminalControlCodes(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.seed("k", true, errReset)
		rec := h.wantState(keyOf("k"), store.StateUnknown)
		rec.Key.Tenant, rec.Reason, rec.Steps[0].Name = hostile, hostile, hostile
		rec.Labels = map[string]string{hostile: hostile}
		rec.Steps = append(rec.Steps, store.Step{
			Name: hostile + "2", StartedAt: rec.Lease.ClaimedAt, State: store.StepCompleted, ProviderID: hostile,
		})
		records, err := dynamo.New(dynamodb.NewFromConfig(h.aws()), "claimonce", dynamo.Config{})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := records.CompareAndSwap(t.Context(), rec.Key, store.AbsentAt(time.Now()), rec); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		id := " hash:" + rec.Key.Hash()
		var v recordjson.Record
		if err := json.Unmarshal([]byte(h.exec("inspect --json"+id, 0)), &v); err != nil || v.Tenant != hostile {
			t.Errorf("got %q, %v, want the exact tenant in JSON", v.Tenant, err)
		}
		for _, line := range []string{
			"list", "inspect" + id, "__complete inspect 2",
			"allow-retry --reason x --yes" + id, "inspect" + id,
		} {
			h.exec(line, 0)
		}
		wantTerminalSafe(t, h.log.String())
	})
}

func TestSuggestedCommandEscapesMaliciousTenantAndStillRuns(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		const tenant = `x\';evil;#`
		preview := h.exec("terminate k -o refund --queued --reason wrong -t "+tenant, exitOK)
		_, command, _ := strings.Cut(preview, "To apply the change:\n  claimonce ")
		if strings.ContainsAny(command, `\';#`) {
			t.Errorf("got %s, want no shell metacharacters", command)
		}
		h.exec(command, exitOK)
		h.wantState(store.Key{Tenant: tenant, Operation: "refund", ID: "k"}, store.StateTerminated)
	})
}
