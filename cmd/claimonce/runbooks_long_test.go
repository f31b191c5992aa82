//go:build long

package main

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

// This test requires sh, grep and jq. The guide supplies the commands that resolve the booked payments. The commands
// added here retry the remaining payments, which is safe only because the test's bank statement is complete.
func TestStatementRunbookResolvesUnknownPayments(t *testing.T) {
	t.Parallel()
	text := textBetween(t, "../../docs/reconciliation.md", "## Resolve unknown outcomes", "## Export")
	commands := append(commandsIn(text),
		"claimonce list --state unknown -o refund --limit 10000 --json >unknown.jsonl",
		`rows='"tenant,key", (inputs | select(.created_at >= "2026-06-01") | [.tenant, .key] | @csv)'`,
		`(grep . found.jsonl >&2 || jq -nr "$rows" unknown.jsonl) >unpaid.txt`,
		"claimonce allow-retry -o refund --keys unpaid.txt --state unknown --step pay-back --reason owed --as-of "+
			exampleTime,
		"claimonce redrive -o refund --queue refunds")
	runbook{commands: commands, mayScan: true}.run(t, aStatementResolvesSteps, aStatementResolvesCallsWithoutTenants)
}

func aStatementResolvesSteps(d *drill) { d.resolvesFromStatement("acme") }

func aStatementResolvesCallsWithoutTenants(d *drill) {
	d.own["pay-back"] = "refund"
	d.deploy(func(c *consumer.Config) {
		c.Tenant = consumer.TenantSource{}
		c.Handler = consumer.Call(func(ctx context.Context, key string, _ int) (string, error) {
			return d.callProvider(ctx, key)
		})
	})
	d.resolvesFromStatement("")
}

func (d *drill) resolvesFromStatement(tenant string) {
	d.leavesUnknownPaymentsAndAStatement()
	report := d.comparesAsJSON()
	basetest.WantEqual(d.t, "unpaid keys while a booked one is unknown", d.listsUnpaid(report), "")

	args, err := words(d.runsShell(map[string]string{"found.jsonl": report}, "resolve.sh",
		"booked=", "decide=", "jq -r"))
	basetest.Must(d.t, err)
	if code, _, stderr := d.runArgs(d.t.Context(), args); code != 0 {
		d.t.Fatalf("%q: got exit %d, want 0\n%s", args, code, stderr)
	}
	d.own["unpaid.txt"] = d.linesFile("unpaid.txt", d.listsUnpaid(d.comparesAsJSON()))
	d.types("allow-retry", exitRejected, "--apply") // The late payment is skipped.
	d.types("redrive", exitRejected, "--apply")
	d.emptiesTheQueue()

	key := func(id string) dedupe.Key { return dedupe.Key{Tenant: tenant, Operation: "refund", ID: id} }
	d.wantState(key("early"), store.StateUnknown)
	d.wantState(key("late"), store.StateUnknown)
	d.wantState(key("unpaid"), store.StateCompleted)
	d.wantState(key("booked"), store.StateCompleted)
	d.wantSays("inspect --result "+key("booked").StoreID(), "re_500")
	basetest.WantEqual(d.t, "payments", d.payments, 4)
}

// leavesUnknownPaymentsAndAStatement creates four refunds with unknown outcomes and writes a bank statement. The
// refunds "early" and "late" were paid but do not appear on the statement.
func (d *drill) leavesUnknownPaymentsAndAStatement() {
	leave := func(id string, response error) {
		d.response = response
		d.send(id)
		d.emptiesTheQueue()
		d.response = nil
	}
	leave("early", errResponseLost)
	time.Sleep(25 * time.Hour)
	d.own["2026-06-01"] = time.Now().UTC().Format(time.DateOnly)
	leave("booked", errResponseLost)
	d.own["bank.csv"] = d.linesFile("bank.csv", "ID,Status,Reference", "re_500,paid,"+d.providerKey)
	leave("unpaid", errRequestLost)
	d.own[exampleTime] = listTime()
	leave("late", errResponseLost)
	time.Sleep(48 * time.Hour)
	d.own["2026-06-03"] = time.Now().UTC().Format(time.DateOnly)
}

// comparesAsJSON runs compare and returns its JSON output without the summary, which is written to standard error.
func (d *drill) comparesAsJSON() string {
	lines, _, _ := strings.Cut(d.sees("claimonce compare"), "Read ")
	return lines
}

func (d *drill) listsUnpaid(report string) string {
	inputs := map[string]string{"found.jsonl": report, "unknown.jsonl": d.sees("claimonce list")}
	return d.runsShell(inputs, "unpaid.txt", "rows=", "jq -nr")
}

// runsShell runs the runbook lines that match parts as a shell script, and returns the contents of the output file.
func (d *drill) runsShell(inputs map[string]string, output string, parts ...string) string {
	d.t.Helper()
	dir := d.t.TempDir()
	for name, text := range inputs {
		basetest.Must(d.t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	var script []string
	for _, part := range parts {
		line := d.pick(part)
		d.ran[line] = true
		script = append(script, strings.ReplaceAll(line, "2026-06-01", d.own["2026-06-01"]))
	}
	cmd := exec.CommandContext(d.t.Context(), "sh", "-ec", strings.Join(script, "\n"))
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		d.t.Fatalf("%q: %v\n%s", script, err, out)
	}
	return strings.TrimSpace(readFile(d.t, filepath.Join(dir, output)))
}
