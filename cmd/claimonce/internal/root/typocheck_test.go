package root_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/typocheck"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
)

const (
	wrongOperation = `no record has the operation "refunds" (found "refund")`
	wrongTenant    = `no record of "refund" has the tenant "Acme" (found "acme")`
)

func TestExportDetectsMisspelledNames(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.payOut("paid", nil)
		for flags, says := range map[string]string{
			"-o refunds":            wrongOperation,
			"-o refunds --json":     wrongOperation,
			"-o refund -t Acme":     wrongTenant,
			"-t Acme":               `no record has the tenant "Acme"`,
			"--label amount,Amount": `the label "Amount" (found "amount"`,
		} {
			path := filepath.Join(t.TempDir(), "a.csv")
			wantTexts(t, h.exec("export "+flags+" "+path, exitNotFound), says)
			wantTexts(t, readFile(t, path), "operation,tenant,key")
		}
	})
}

func TestExportOfAnEmptyPeriodSucceeds(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		const flags = "-o refund -t acme --label amount --to 1999-12-31"
		h.export(flags, "empty-table.csv")
		h.payOut("paid", nil)
		_, printed := h.export(flags, "empty-period.csv")
		wantTexts(t, printed, "Wrote 0 records")
	})
}

func TestResumedExportStillDetectsMisspelledNames(t *testing.T) {
	basetest.SkipIfShort(t)
	withCLI(t, func(t *testing.T, h *harness) {
		h.fillPages()
		for flags, code := range map[string]int{
			"-o refund": exitOK, "-t Acme": exitNotFound, "--label x": exitNotFound,
		} {
			line := "export " + flags + " " + filepath.Join(t.TempDir(), "a.csv")
			h.runWithFailingScan(line)
			h.exec(line+" --resume", code)
		}
	})
}

func TestImportRejectsAMisspelledName(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.payOut("paid", nil)
		h.input = "paid\nlost\n"
		for flags, says := range map[string]string{
			"-o refunds -t acme":                    wrongOperation,
			"-o refunds -t acme --yes":              wrongOperation,
			"-o refunds -t acme --yes --terminated": wrongOperation,
			"-o refund -t Acme --yes":               wrongTenant,
			"-o refund --yes":                       `has the tenant "" (found "acme")`,
		} {
			wantTexts(t, h.exec("import --reason lost - "+flags, exitNotFound), says, "--skip-name-check")
		}
		basetest.WantEqual(t, "items", len(h.server.Items("claimonce")), 1)
	})
}

func TestNameCheckDoesNotPreventAFirstImport(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		const line = "import --reason adopted --yes - "
		h.input = "first\n"
		h.exec(line+"-o refund -t acme", exitOK)
		h.exec(line+"-o mail --skip-name-check", exitOK)
		h.wantState(dedupe.Key{Operation: "mail", ID: "first"}, store.StateCompleted)
		h.input = "tenant,key\nnewcomer,second\nacme,second\n"
		h.exec(line+"-o refund", exitOK)
		h.wantState(keyOf("second"), store.StateCompleted)
	})
}

func TestCommandsWithNoResultsWarnAboutMisspelledNames(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.env["CLAIMONCE_AUDIT_TABLE"] = "trail"
		h.exec("table create", exitOK)
		newRefundApp(h)
		h.payOut("paid", nil)
		list := " --state not_seen --as-of " + listTime() + " --keys " + h.linesFile("keys.txt", "queued")
		for _, line := range []string{
			"list", "list --state failed --json", "decisions", "redrive --queue refunds",
			"terminate --reason old --exhausted", "terminate --reason wrong --queued queued",
			"terminate --reason wrong --queued" + list,
		} {
			h.wantText(line+" -o refunds -t acme", wrongOperation)
			h.wantText(line+" -o refund -t Acme", wrongTenant)
			if out := h.exec(line+" -o refund -t acme", exitOK); strings.Contains(out, "check the spelling") {
				t.Errorf("%s: got %q, want no warning for correctly spelled names", line, out)
			}
		}
	})
}

func TestTypoCheckReadsABoundedSample(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		client := h.dedupeClient(dedupe.Config{})
		for i := range 30 {
			seedResult(h, client, dedupe.Key{Tenant: fmt.Sprint("shop", i), Operation: "refund", ID: "a"}, 1)
		}
		h.server.ResetCalls()
		problem, err := typocheck.Sample(t.Context(), client, typocheck.ForScope(triage.Scope{Operation: "refund"}),
			25)
		basetest.Must(t, err)
		basetest.WantEqual(t, "problem reported for a common name", problem, "")
		basetest.WantEqual(t, "calls for a common name", len(h.server.Calls()), 1)

		problem, err = typocheck.Sample(t.Context(), client, typocheck.ForScope(triage.Scope{Tenant: "acme"}), 25)
		basetest.Must(t, err)
		wantTexts(t, problem, "in a sample of 25 items", "and more")
		basetest.WantEqual(t, "names shown", strings.Count(problem, "shop"), maxNamesShown)
	})
}
