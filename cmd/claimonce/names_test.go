package main

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/admin"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/store"
)

const (
	wrongOperation = `no record has the operation "refunds" (found "refund")`
	wrongTenant    = `no record of "refund" has the tenant "Acme" (found "acme")`
)

func TestExportNoticesAMisspelledName(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		r.payOut("paid", nil)
		for flags, says := range map[string]string{
			"-o refunds":            wrongOperation,
			"-o refunds --json":     wrongOperation,
			"-o refund -t Acme":     wrongTenant,
			"-t Acme":               `no record has the tenant "Acme"`,
			"--label amount,Amount": `the label "Amount" (found "amount"`,
		} {
			path := filepath.Join(t.TempDir(), "a.csv")
			wantTexts(t, r.does("export "+flags+" "+path, exitNothing), says)
			wantTexts(t, readFile(t, path), "operation,tenant,key")
		}
	})
}

func TestExportOfAnEmptyPeriodSucceeds(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		const flags = "-o refund -t acme --label amount --to 1999-12-31"
		r.export(flags, "empty-table.csv")
		r.payOut("paid", nil)
		_, printed := r.export(flags, "empty-period.csv")
		wantTexts(t, printed, "Wrote 0 records")
	})
}

func TestAResumedExportStillChecksItsNames(t *testing.T) {
	basetest.SkipIfShort(t)
	onCall(t, func(t *testing.T, r *rig) {
		r.fillPages()
		for flags, code := range map[string]int{
			"-o refund": exitDone, "-t Acme": exitNothing, "--label x": exitNothing,
		} {
			line := "export " + flags + " " + filepath.Join(t.TempDir(), "a.csv")
			r.failsHalfWay(line)
			r.does(line+" --resume", code)
		}
	})
}

func TestImportRefusesAMisspelledName(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		r.payOut("paid", nil)
		r.input = "paid\nlost\n"
		for flags, says := range map[string]string{
			"-o refunds -t acme":                wrongOperation,
			"-o refunds -t acme --yes":          wrongOperation,
			"-o refunds -t acme --yes --failed": wrongOperation,
			"-o refund -t Acme --yes":           wrongTenant,
			"-o refund --yes":                   `has the tenant "" (found "acme")`,
		} {
			wantTexts(t, r.does("import --reason lost - "+flags, exitNothing), says, "--skip-name-check")
		}
		consoletest.Equal(t, "items", len(r.server.Items("claimonce")), 1)
	})
}

func TestAFirstImportIsPossible(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		const line = "import --reason adopted --yes - "
		r.input = "first\n"
		r.does(line+"-o refund -t acme", exitDone)
		r.does(line+"-o mail --skip-name-check", exitDone)
		r.wantState(dedupe.Key{Operation: "mail", ID: "first"}, store.StateCompleted)
		r.input = "tenant,key\nnewcomer,second\nacme,second\n"
		r.does(line+"-o refund", exitDone)
		r.wantState(keyOf("second"), store.StateCompleted)
	})
}

func TestACommandThatFindsNothingWarnsOfAMisspelledName(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		r.env["CLAIMONCE_AUDIT_TABLE"] = "trail"
		r.does("table create", exitDone)
		openShop(r)
		r.payOut("paid", nil)
		list := " --phase not_seen --as-of " + listTime() + " --keys " + r.linesFile("keys.txt", "queued")
		for _, line := range []string{
			"list --attention", "list --state failed --json", "decisions", "redrive --queue refunds",
			"terminate --reason old --exhausted", "terminate --reason wrong --queued queued",
			"terminate --reason wrong --queued" + list,
		} {
			r.wantSays(line+" -o refunds -t acme", wrongOperation)
			r.wantSays(line+" -o refund -t Acme", wrongTenant)
			if out := r.does(line+" -o refund -t acme", exitDone); strings.Contains(out, "check the spelling") {
				t.Errorf("%s: got %q, want no warning of correct names", line, out)
			}
		}
	})
}

func TestTheSearchForANameIsBounded(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		a := &app{client: admin.Client{Ledger: r.ledger(dedupe.Config{})}}
		for i := range 30 {
			returns(r, a.client.Ledger, dedupe.Key{Tenant: fmt.Sprint("shop", i), Operation: "refund", ID: "a"}, 1)
		}
		r.server.ResetCalls()
		problem, err := a.sampleNames(t.Context(), namesOfScope(admin.Scope{Operation: "refund"}), 25)
		consoletest.Must(t, err)
		consoletest.Equal(t, "problem of a common name", problem, "")
		consoletest.Equal(t, "calls for a common name", len(r.server.Calls()), 1)

		problem, err = a.sampleNames(t.Context(), namesOfScope(admin.Scope{Tenant: "acme"}), 25)
		consoletest.Must(t, err)
		wantTexts(t, problem, "in a sample of 25 items", "and more")
		consoletest.Equal(t, "names shown", strings.Count(problem, "shop"), maxNamesShown)
	})
}
