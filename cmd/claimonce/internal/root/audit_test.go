package root_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/termtext"
	"github.com/claimonce/claimonce/internal/testkit/testdiff"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/ops/audit"
)

func (h *harness) simulateAWS(request *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	switch {
	case h.denied != "" && strings.Contains(request.URL.Host+request.Header.Get("X-Amz-Target"), h.denied):
		w.WriteHeader(http.StatusForbidden)
	case strings.HasPrefix(request.URL.Host, "sts."):
		fmt.Fprintf(w, "<R><GetCallerIdentityResult><Arn>%s</Arn></GetCallerIdentityResult></R>", h.arn)
	default:
		return h.server.Client().Do(request)
	}
	return w.Result(), nil
}

func TestAuditEntryIsWrittenBeforeEveryChange(t *testing.T) {
	file := filepath.Join(t.TempDir(), "all.jsonl")
	for command, args := range map[string]string{
		"resolve": "lost -o refund -t acme --skip-steps --yes",
		"redrive": "-o refund -t acme --queue refunds --yes",
		"erase":   "expired -o refund -t acme --yes",
		"purge":   "--yes", "export": "--result --remove " + file,
	} {
		withCLI(t, func(t *testing.T, h *harness) {
			h.seed("expired", false, nil)
			time.Sleep(60 * 24 * time.Hour)
			h.seed("lost", true, errReset)
			s := newRefundApp(h)
			s.down = true
			s.send("order-1")
			s.work(5 * time.Minute)
			h.exec("table create --audit-table trail", 0)
			h.arn = "arn:aws:sts::123456789012:assumed-role/operator/mallory"
			state := func() []any { return []any{h.server.Items("claimonce"), len(h.server.Messages("refunds"))} }
			line, before := command+" "+args+" --reason why --by auditor", state()

			h.exec(line, exitUsage)
			line += " --audit-table trail"
			for _, h.denied = range []string{"sts.", "BatchWriteItem"} {
				h.exec(line, exitFailed)
			}
			if diff := testdiff.Diff(state(), before); diff != "" {
				t.Errorf("%s acted without an audit entry %s", command, diff)
			}
			h.denied = ""
			if h.exec(line, 0); reflect.DeepEqual(before, state()) {
				t.Errorf("%s changed nothing", command)
			}
			h.wantOneIntent(command)
		})
	}
}

func (h *harness) wantOneIntent(command string) {
	h.t.Helper()
	intents := 0
	for _, item := range h.server.Items("trail") {
		var e audit.Entry
		err := json.Unmarshal([]byte(item["entry"].(string)), &e)
		if err != nil || e.Caller != h.arn || e.Operator != "auditor" || e.Event != command || e.Reason != "why" {
			h.t.Errorf("got %+v, %v, want %s with name, identity and reason", e, err, command)
		}
		if e.Outcome == triage.OutcomeIntended && item["operation"] != "decisions" {
			intents++
		}
	}
	if intents != 1 {
		h.t.Errorf("%s: got %d entries before the change, want 1", command, intents)
	}
}

func TestDecisionsAreLoggedToFileIfNoAuditTableIsSet(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.seed("k", true, errReset)
		h.exec("resolve k -o refund -t acme --skip-steps --reason paid --yes", 0)
		trail, err := os.ReadFile(filepath.Join(h.env["XDG_STATE_HOME"], "claimonce", "audit.jsonl"))
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for line := range strings.Lines(string(trail)) {
			var e audit.Entry
			if err := json.Unmarshal([]byte(line), &e); err != nil {
				t.Fatal(err)
			}
			got = append(got, termtext.AuditEntry(e))
		}
		start := "2000-01-01 00:00:00  acme  refund  " + keyOf("k").Hash() + "  "
		want := []string{
			start + "resolve  intended  by ann:  paid",
			start + "resolve  unknown → completed  by ann:  paid",
		}
		if !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

// The command cannot know how long the workers keep their entries, and its own must not expire before theirs.
func TestDecisionsDoNotExpire(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.seed("lost", true, errReset)
		h.exec("table create --audit-table trail", 0)
		h.exec("resolve lost -o refund -t acme --skip-steps --yes --reason ticket-4711 --audit-table trail", 0)
		h.server.DeleteExpired(time.Now().AddDate(0, 0, 401))
		if left := fmt.Sprint(h.server.Items("trail")); !strings.Contains(left, "ticket-4711") {
			t.Errorf("got the entries %s after 401 days, want the decision", left)
		}
	})
}

func TestInterruptionSaysWhetherTheChangeWasMade(t *testing.T) {
	for _, c := range []struct{ call, body, want string }{
		{"DescribeTable", "audit", "interrupted before any change"},
		{"BatchWriteItem", triage.OutcomeIntended, "interrupted before the change"},
		{"PutItem", "", "interrupted during the change, which may have been made"},
		{"BatchWriteItem", "terminated", "the decision was made, but the audit trail did not store its outcome"},
	} {
		withCLI(t, func(t *testing.T, h *harness) {
			h.exec("table create --audit-table audit", exitOK)
			stall := awstest.Delay(c.call, time.Hour, 0)
			stall.Match = func(call awstest.Call) bool { return strings.Contains(string(call.Body), c.body) }
			h.server.Inject(stall)
			const line = "terminate k -o refund --queued --audit-table audit --reason test --yes"
			wantTexts(t, h.interruptAfter(time.Second, line), c.want)
		})
	}
}
