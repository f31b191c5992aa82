package root_test

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/queueflags"
	"github.com/claimonce/claimonce/store"
)

// An invalid command explains what to do instead and leaves the records unchanged.
func TestInvalidCommandsPrintHelpfulErrors(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.seed("lost", true, errReset)
		h.seed("done", true, nil)
		h.seed("declined", true, errDeclined)
		h.input = `{"id":"re_91"` // truncated JSON for --result
		for _, c := range []struct {
			line string
			code int
			says string
		}{
			{"lst", exitUsage, "unknown command"},
			{"list --attentoin", exitUsage, "--help"},
			{"list --state=", exitUsage, "valid values are"},
			{"list --state lost", exitUsage, "in_progress"},
			{"list --state failed --older-than 3x", exitUsage, "15d"},
			{"list --limit 0", exitUsage, "positive"},
			{"inspect", exitUsage, "list"},
			{"inspect lost", exitUsage, "--operation"},
			{"inspect af23161d126f788c", exitUsage, "hash:af23161d126f788c"},
			{"list refund", exitUsage, "takes only flags"},
			{"inspect lost -o refund", exitNotFound, "--tenant"},
			{"inspect lost -o refund", exitNotFound, "docs/restore.md"},
			{"inspect 0:6:refundlost", exitNotFound, "nothing is stored"},
			{"inspect lost -o refund --table none", exitFailed, "no such table"},
			{"resolve lost -o refund -t acme", exitUsage, "--reason"},
			{"resolve lost -o refund -t acme --reason x --if-revision z.z --yes", exitRejected, "changed"},
			{"resolve lost -o refund -t acme --reason x --if-revision= --yes", exitUsage, "is empty"},
			{"resolve lost -o refund -t acme --reason x --result - --yes", exitUsage, "not valid JSON"},
			{"resolve done -o refund -t acme --reason x --yes", exitRejected, "operation is completed"},
			{"resolve done -o refund -t acme --reason x --drop-messages --yes", exitRejected, "no unsent messages"},
			{"terminate lost -o refund -t acme --reason x --yes", exitRejected, "--verified"},
			{"terminate lost -o refund -t acme --reason … --verified --yes", exitUsage, "--reason"},
			{"terminate lots -o refund -t acme --reason x --yes", exitNotFound, "--queued"},
			{"terminate done -o refund -t acme --reason x --verified --yes", exitRejected, "operation is completed"},
			{"allow-retry done -o refund -t acme --reason x --yes", exitRejected, "never runs again"},
			{"redrive", exitUsage, "--operation"},
			{"redrive -o refund", exitUsage, "--queue"},
			{"redrive -o refund --queue none", exitFailed, "no queue none"},
			{"redrive -o refund --queue a --topic b", exitUsage, "cannot be combined"},
			{"redrive -o refund --queue a --brokers b:9092", exitUsage, "cannot be combined"},
			{"redrive -o refund --topic b --brokers x:1", exitUsage, "--dead-letters"},
			{"redrive -o refund --queue a --only exhausted", exitUsage, "attempts_exhausted"},
			{"redrive -o refund --queue a --rate -1", exitUsage, "not a number"},
			{"purge --rate NaN", exitUsage, "not a number"},
			{"purge --rate Inf", exitUsage, "not a number"},
			{"purge --rate -1", exitUsage, "not a number"},
			{"export all.csv --rate -1", exitUsage, "not a number"},
			{"purge --apply", exitUsage, "--yes"},
			{"console --queue a", exitUsage, "--operation"},
			{"decisions", exitFailed, "--audit-table"},
		} {
			code, out, errs := h.run(c.line)
			if code != c.code || !strings.Contains(errs, c.says) || out != "" && c.code == exitUsage {
				t.Errorf("claimonce %s: exit %d, %q, %q; want %d and %q", c.line, code, out, errs, c.code, c.says)
			}
		}
		h.wantState(keyOf("lost"), store.StateUnknown)
		h.wantState(keyOf("done"), store.StateCompleted)
	})
}

// A decision is refused if it cannot be written to an audit trail.
func TestDecisionRequiresAuditTrail(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.seed("lost", true, errReset)
		const line = "resolve lost -o refund -t acme --skip-steps --reason paid --yes"
		h.exec(line+" --audit-table none", exitFailed)
		h.wantState(keyOf("lost"), store.StateUnknown)
		delete(h.env, "XDG_STATE_HOME")
		if out := h.exec(line, exitFailed); !strings.Contains(out, "--audit-table") {
			t.Errorf("got %q, want it to mention --audit-table", out)
		}
		h.wantState(keyOf("lost"), store.StateUnknown)
		h.exec("table create --audit-table trail", 0)
		h.exec(line+" --audit-table trail", 0)
		items := h.server.Items("trail")
		if len(items) != 5 || !strings.Contains(items[0]["entry"].(string), `"operator":"ann"`) {
			t.Errorf("got audit items %v, want ann's intent with one copy and the outcome with two copies", items)
		}
	})
}

// Shell completion suggests the keys of operations that need attention, as well as flag values.
func TestShellCompletesKeys(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.seed("lost", true, errReset)
		for line, want := range map[string]string{
			"__complete inspect 4": "4:acme6:refundlost\n", "__complete list --state un": "unknown\n",
			"__complete redrive --only att": "attempts_exhausted\n", "completion bash": "bash completion",
		} {
			if out := h.exec(line, 0); !strings.Contains(out, want) {
				t.Errorf("%s: got %.200q, want %q", line, out, want)
			}
		}
	})
}

func TestFingerprintsAreShownOnlyIfKeyedWithSecret(t *testing.T) {
	for _, secret := range [][]byte{nil, []byte("0123456789abcdef")} {
		dir := t.TempDir()
		withCLI(t, func(t *testing.T, h *harness) {
			h.secret = secret
			h.seed("k", true, errReset)
			h.exec("resolve k -o refund -t acme --skip-steps --reason paid --yes --audit-file "+
				filepath.Join(dir, "trail"), 0)
			h.exec("export --result "+filepath.Join(dir, "all.jsonl"), 0)
			outputs := []string{h.exec("inspect k -o refund -t acme", 0), h.exec("list --state completed --json", 0)}
			for _, name := range []string{"trail", "all.jsonl"} {
				data, err := os.ReadFile(filepath.Join(dir, name))
				if err != nil {
					t.Fatal(err)
				}
				outputs = append(outputs, string(data))
			}
			digest := h.wantState(keyOf("k"), store.StateCompleted).Fingerprint
			for _, out := range outputs {
				if got, want := strings.Contains(out, digest), secret != nil; got != want {
					t.Errorf("fingerprint shown: got %t, want %t in %s", got, want, out)
				}
			}
		})
	}
}

func TestSASLRequiresTLSForRemoteBrokers(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		const args = " -o refund --topic t --dead-letters d --sasl-user ann --brokers localhost,192.0.2.1:9092"
		for _, command := range []string{"doctor", "redrive"} {
			if out := h.exec(command+args, exitUsage); !strings.Contains(out, "--tls") {
				t.Errorf("%s: got %q, want it to mention --tls", command, out)
			}
		}
	})
	for broker, tls := range map[string]bool{
		"localhost:1": false, "127.0.0.1": false, "[::1]:1": false, "far:1": true,
	} {
		if err := (&queueflags.KafkaFlags{
			Brokers: []string{broker}, User: "ann", TLS: tls,
		}).Validate("dead"); err != nil {
			t.Errorf("%s: got %v, want no error", broker, err)
		}
	}
}

func TestSASLClientRefusesToDialRemoteBrokerWithoutTLS(t *testing.T) {
	client, err := (&queueflags.KafkaFlags{Brokers: []string{"localhost"}, User: "ann", Password: "secret"}).NewClient()
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	dial := client.OptValue(kgo.Dialer).(func(context.Context, string, string) (net.Conn, error))
	if _, err := dial(t.Context(), "tcp", "192.0.2.1:9092"); !errors.Is(err, queueflags.ErrNeedsTLS) {
		t.Errorf("got %v, want %v", err, queueflags.ErrNeedsTLS)
	}
}
