//go:build long

package root_test

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store"
)

// This test requires sh, grep and jq. The guide supplies the command that records the booked payments. The commands
// added here retry the remaining payments, which is safe only because the test's bank statement is complete.
func TestStatementRunbookResolvesUnknownPayments(t *testing.T) {
	t.Parallel()
	text := textBetween(t, "../../../../docs/reconciliation.md", "## Record the payments", "## Fix a discrepancy")
	commands := append(commandsIn(text),
		"claimonce compare -o refund --from 2026-06-01 --to 2026-06-03 --paid Status=paid --json bank.csv",
		"claimonce list --state unknown -o refund --limit 10000 --json >unknown.jsonl",
		`rows='"tenant,key", (inputs | select(.created_at >= "2026-06-01") | [.tenant, .key] | @csv)'`,
		`(grep . found.jsonl >&2 || jq -nr "$rows" unknown.jsonl) >unpaid.txt`,
		"claimonce allow-retry -o refund --keys unpaid.txt --state unknown --step pay-back --reason owed --as-of "+
			exampleTime,
		"claimonce redrive -o refund --queue refunds")
	runbook{commands: commands, mayScan: true}.run(t, aStatementResolvesSteps, aStatementResolvesCallsWithoutTenants)
}

func aStatementResolvesSteps(d *drill) { d.resolveFromStatement("acme") }

func aStatementResolvesCallsWithoutTenants(d *drill) {
	d.argValues["pay-back"] = "refund"
	d.deploy(func(c *consumer.Config) {
		c.Tenant = consumer.TenantSource{}
		c.Handler = consumer.Call(func(ctx context.Context, key string, _ int) (string, error) {
			return d.callProvider(ctx, key)
		})
	})
	d.resolveFromStatement("")
}

func (d *drill) resolveFromStatement(tenant string) {
	d.seedUnknownPayments()
	report := d.compareAsJSON()
	basetest.WantEqual(d.t, "unpaid keys while a booked one is unknown", d.listUnpaid(report), "")

	// The record has no labels, and the statement has no completed step.
	wantTexts(d.t, d.runMatching("--apply", exitOK, "--without-amount", "--id-verified"), "recorded: 1")
	d.argValues["unpaid.txt"] = d.linesFile("unpaid.txt", d.listUnpaid(d.compareAsJSON()))
	d.runMatching("allow-retry", exitRejected, "--apply") // The late payment is skipped.
	d.runMatching("redrive", exitRejected, "--apply")
	d.drainQueue()

	key := func(id string) dedupe.Key { return dedupe.Key{Tenant: tenant, Operation: "refund", ID: id} }
	d.wantState(key("early"), store.StateUnknown)
	d.wantState(key("late"), store.StateUnknown)
	d.wantState(key("unpaid"), store.StateCompleted)
	d.wantState(key("booked"), store.StateCompleted)
	d.wantText("inspect --result "+key("booked").StoreID(), "re_500")
	basetest.WantEqual(d.t, "payments", d.payments, 4)
}

// seedUnknownPayments creates four refunds with unknown outcomes and writes a bank statement. The
// refunds "early" and "late" were paid but do not appear on the statement.
func (d *drill) seedUnknownPayments() {
	leave := func(id string, response error) {
		d.response = response
		d.send(id)
		d.drainQueue()
		d.response = nil
	}
	leave("early", errResponseLost)
	time.Sleep(25 * time.Hour)
	d.argValues["2026-06-01"] = time.Now().UTC().Format(time.DateOnly)
	leave("booked", errResponseLost)
	d.argValues["bank.csv"] = d.linesFile("bank.csv", "ID,Status,Amount,Reference", "re_500,paid,1,"+d.providerKey)
	leave("unpaid", errRequestLost)
	d.argValues[exampleTime] = listTime()
	leave("late", errResponseLost)
	time.Sleep(48 * time.Hour)
	d.argValues["2026-06-03"] = time.Now().UTC().Format(time.DateOnly)
}

// compareAsJSON runs compare and returns its JSON output without the summary, which is written to standard error.
func (d *drill) compareAsJSON() string {
	lines, _, _ := strings.Cut(d.runAndExpect("--json bank.csv"), "Read ")
	return lines
}

func (d *drill) listUnpaid(report string) string {
	inputs := map[string]string{"found.jsonl": report, "unknown.jsonl": d.runAndExpect("claimonce list")}
	return d.runShell(inputs, "unpaid.txt", "rows=", "jq -nr")
}

// runShell runs the runbook lines that match parts as a shell script, and returns the contents of the output file.
func (d *drill) runShell(inputs map[string]string, output string, parts ...string) string {
	d.t.Helper()
	dir := d.t.TempDir()
	for name, text := range inputs {
		basetest.Must(d.t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	var script []string
	for _, part := range parts {
		line := d.pick(part)
		d.ran[line] = true
		script = append(script, strings.ReplaceAll(line, "2026-06-01", d.argValues["2026-06-01"]))
	}
	cmd := exec.CommandContext(d.t.Context(), "sh", "-ec", strings.Join(script, "\n"))
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		d.t.Fatalf("%q: %v\n%s", script, err, out)
	}
	return strings.TrimSpace(readFile(d.t, filepath.Join(dir, output)))
}
