package root_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

// refund runs a refund operation whose only step returns id and err. It returns that step's downstream key.
func (h *harness) refund(order, id string, err error) (stepKey string) {
	return h.runStep("refund", order, id, err)
}

func (h *harness) runStep(name, order, id string, err error) (stepKey string) {
	_, _ = dedupe.Do(h.t.Context(), h.dedupeClient(dedupe.Config{}), dedupe.Key{Operation: name, ID: order},
		[]byte(`{}`),
		dedupe.AtMostOnce(), func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return dedupe.Step(ctx, op, name, func(_ context.Context, key string) (string, error) {
				stepKey = key
				return id, err
			})
		})
	return stepKey
}

func (h *harness) file(name, text string) (path string) {
	h.t.Helper()
	path = filepath.Join(h.env["XDG_STATE_HOME"], name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		h.t.Fatal(err)
	}
	return path
}

func TestCompareReportsDiscrepanciesInDailyStatement(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		time.Sleep(9 * time.Hour)
		clean := "reference,id\n" + h.refund("order-1", "re_1", nil) + ",re_1\n"
		h.input = clean
		h.exec("compare --operation refund -", exitRejected)

		twice := h.refund("order-2", "re_3", nil)
		h.refund("order-6", "re_secret", nil)
		h.input = clean + twice + ",re_2\n" + twice + ",re_3\n" +
			h.refund("order-3", "re_secret", nil) + ",re_4\n" +
			h.refund("order-4", "", dedupe.Permanent(errReset)) + ",re_5\n" +
			h.refund("order-5", "", errReset) + ",re_6\n" +
			"0b0e8f2c-1111-4222-8333-444455556666,re_7\n,fee_1\n"
		time.Sleep(24 * time.Hour)
		before := h.snapshot()
		const day = "compare -o refund --from 2000-01-01 --to 2000-01-02 -"
		for _, line := range []string{day, day + " --json"} {
			if out := h.exec(line, exitDiscrepancies); strings.Contains(out, "re_secret") {
				t.Errorf("%s shows a record's provider ID without --result:\n%s", line, out)
			}
		}
		h.exec(day+" --result", exitDiscrepancies)
		if h.snapshot() != before {
			t.Error("compare modified the table")
		}
		h.golden("compare")
	})
}

func TestCompareHandlesOverlappingBankExports(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		const header = "\uFEFFKonto 4711\r\nBetrag;End to end;Buchung;Status\r\n"
		first := h.refund("order-1", "", dedupe.RetryWithNewKey(errReset))
		time.Sleep(time.Hour)
		key := strings.ToUpper(h.refund("order-1", "77", nil))
		time.Sleep(48 * time.Hour)
		row := func(id, status string) string { return fmt.Sprintf("12,50;\"%s\";%s;%s\r\n", key, id, status) }
		monday := h.file("monday.csv", header+"12,50;"+first+";76;refused\r\n"+row("77", "Paid"))
		tuesday := h.file("tuesday.csv", header+row("77", "cleared"))
		line := "compare -o refund --reference End~to~end --id buchung " + monday + " " + tuesday
		line += twoDays + " --paid Status=paid --paid status=cleared"
		wantTexts(t, h.exec(line+" --declined status=refused", exitOK), "1 line with the same id as an earlier line")
		line += " --paid status=refused"
		if out, want := h.exec(line, exitDiscrepancies), "76 (line 3 of "+monday; !strings.Contains(out, want) {
			t.Errorf("got %s, want %q", out, want)
		}
	})
}

func TestCompareRejectsBadInputBeforeItScans(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		keys := " --paid id=1 --keys " + h.file("keys.txt", "order-1\n")
		h.input = "reference,id\na,1\n"
		h.server.ResetCalls()
		for _, c := range []struct {
			flags, want string
			code        int
		}{
			{"", "specify a statement file", exitUsage},
			{"- --operation=", "--operation", exitUsage},
			{"- --id booking", "Name the columns", exitUsage},
			{"- --id= --reference=", "specify a column", exitUsage},
			{"- --from 2000-01-02 --to 2000-01-02", "the following day", exitUsage},
			{"- --from 2000-01-02T10:00:00", "is not a time", exitUsage},
			{"- --paid id", "a column and a value", exitUsage},
			{"-" + keys, "--step refund", exitUsage},
			{"- --step refund --from 2000-01-02" + keys, "cannot be used with --keys", exitUsage},
			{"- --step refund --keys " + h.file("keys.txt", "order-1\n"), "would count as paid", exitUsage},
			{"- --step refund --declined ID=1" + keys, "in both", exitUsage},
			{"- --step refund --paid id=1 --keys " + h.file("bad.txt", "a\nb c\n"), "line 2", exitFailed},
			{h.file("cut.csv", "reference,id\na1,1\na2\n"), "line 3: the row has 1 cells", exitFailed},
		} {
			if out := h.exec("compare -o refund "+c.flags, c.code); !strings.Contains(out, c.want) {
				t.Errorf("%s: got %s, want %q", c.flags, out, c.want)
			}
		}
		if calls := h.server.Calls(); len(calls) > 0 {
			t.Errorf("got %d calls, want none", len(calls))
		}
	})
}

func TestCompareKeysPrintsOnlyFullyPaidKeysWithoutUsingStore(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.server = nil
		h.input = "reference,id,status\n"
		book := func(tenant, id string, steps ...string) {
			for _, step := range steps {
				rec := store.Record{Key: dedupe.Key{Tenant: tenant, Operation: "refund", ID: id}}
				h.input += rec.DownstreamKey(step, 0) + "," + id + step + ",paid\n"
			}
		}
		book("", "a", "hold", "pay")
		const line = "compare -o refund --step hold --paid status=paid - --keys "
		code, out, errs := h.run(line + h.file("keys.txt", "a\nb\n") + " --step pay")
		if code != exitRejected || out != "a\n" {
			t.Errorf("got exit %d and %q, want only a; %s", code, out, errs)
		}

		book("acme", "a", "hold", "pay/1")
		book("acme", "b", "hold", "pay/1")
		code, out, errs = h.run(line + h.file("keys.csv", "tenant,key,steps\nacme,a,pay/1\nacme,b,pay/1 pay/2\n"))
		if code != exitDiscrepancies || out != "tenant,key\nacme,a\n" {
			t.Errorf("got exit %d and %q, want only acme's a; %s", code, out, errs)
		}
		for _, want := range []string{
			"acme    refund     b    5fd69c9b3ce31c1c  hold, pay/1  pay/2", "ahold (line 2)",
			"1 paid, 1 partially paid",
			"before importing the printed keys",
		} {
			if !strings.Contains(errs, want) {
				t.Errorf("got %s, want %q", errs, want)
			}
		}
	})
}

func TestCompareKeysRequiresEveryStatusToBeClassified(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.input = "reference,id,status\n"
		for _, status := range []string{"paid", "Pending", "refused"} {
			rec := store.Record{Key: dedupe.Key{Operation: "refund", ID: status}}
			h.input += rec.DownstreamKey("refund", 0) + ",re_" + status + "," + status + "\n"
		}
		line := "compare -o refund --step refund - --keys " + h.file("keys.txt", "paid\nPending\nrefused\nlate\n")
		wantTexts(t, h.exec(line, exitUsage), "would count as paid")
		for flags, want := range map[string]string{
			" --paid status=paid":                           `"status=pending" (line 3 of -), "status=refused"`,
			" --paid status=paid --declined status=refused": `: "status=pending" (line 3 of -)` + "\n",
		} {
			code, out, errs := h.run(line + flags)
			if code != exitRejected || out != "" || !strings.Contains(errs, want) {
				t.Errorf("%q: got exit %d, %q and %q, want no key and %q", flags, code, out, errs, want)
			}
		}
		code, out, errs := h.run(line + " --paid status=paid --paid status=pending --declined Status=Refused")
		if code != exitRejected || out != "paid\nPending\n" {
			t.Errorf("got exit %d and %q, want the paid and the pending key; %s", code, out, errs)
		}
		hash := func(id string) string { return store.Key{Operation: "refund", ID: id}.Hash() + "\n" }
		wantTexts(t, errs, "NOT PAID\nTENANT  OPERATION  KEY      HASH\n"+
			"-       refund     refused  "+hash("refused")+
			"-       refund     late     "+hash("late"), "outdated")
	})
}

func TestCompareCountsTheStepsThatAreTooRecentToCheck(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		time.Sleep(time.Hour)
		h.input = "reference,id\n" + h.refund("order-1", "re_1", nil) + ",re_1\n"
		time.Sleep(9 * time.Hour)
		h.refund("order-2", "re_2", nil)
		const day = "compare -o refund --from 1999-12-31 - --to 2000-01-01T"
		wantTexts(t, h.exec(day+"10:00:00Z", exitOK), "No discrepancies, but 1 step could not be checked.")
		time.Sleep(2 * time.Hour)
		if out := h.exec(day+"12:00:00Z", exitDiscrepancies); strings.Contains(out, "Not checked") {
			t.Errorf("got %s, want the step reported only as missing", out)
		}
	})
}

// The release step must be passed as --compensation. Passing it as --step would make every paid key look partially
// paid, and omitting it would hide the fact that a hold was released.
func TestCompareDistinguishesCompensatedFromPartiallyPaidKeys(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.input = "reference,id,status\n"
		for id, steps := range map[string]string{"paid": "hold pay", "undone": "hold release", "late": "release"} {
			for step := range strings.FieldsSeq(steps) {
				rec := store.Record{Key: dedupe.Key{Operation: "refund", ID: id}}
				h.input += rec.DownstreamKey(step, 0) + "," + id + step + ",paid\n"
			}
		}
		line := "compare -o refund --step hold,pay --compensation release --paid status=paid - --keys " +
			h.file("keys.txt", "paid\nundone\nlate\nnew\n")
		code, out, errs := h.run(line)
		if code != exitDiscrepancies || out != "paid\n" ||
			!strings.Contains(errs, "0 partially paid, 2 compensated, 1 not") {
			t.Errorf("got exit %d and %q, want one paid and two compensated keys; %s", code, out, errs)
		}
		h.exec(line+" --step release", exitFailed)
	})
}

func TestInconclusiveCompareSuggestsOnlyMissingFlags(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.input = "reference,status\n" + h.refund("a", "re_1", nil) + ",paid\n"
		time.Sleep(3 * day)
		const classify, period = "Classify the lines with --paid", "period with --from and --to"
		for _, c := range []struct{ flags, want, unwanted string }{
			{"--paid status=paid", period, classify},
			{"--from 2000-01-01 --to 2000-01-03", classify, period},
		} {
			out := h.exec("compare -o refund --id= - "+c.flags, exitRejected)
			if !strings.Contains(out, c.want) || strings.Contains(out, c.unwanted) {
				t.Errorf("%s: want %q without %q, got:\n%s", c.flags, c.want, c.unwanted, out)
			}
		}
	})
}

func TestCompareFirstDoubtsTheColumnsIfNothingMatched(t *testing.T) {
	withRefunds(t, func(t *testing.T, h *harness, load func(text, value string)) {
		const line, doubt = "compare -o refund - --paid Status=paid --reference Note" + twoDays, "No line matched"
		load("id,Note,Status\n1,Refund,paid\n2,Refund,paid\n", "")
		code, stdout, _ := h.run(line)
		if code != exitDiscrepancies || !strings.HasPrefix(stdout, doubt) {
			t.Errorf("got exit %d and\n%s\nwant discrepancies that begin with %q", code, stdout, doubt)
		}
		wantTexts(t, h.exec(line+" --json", exitDiscrepancies), doubt, "--reference Note", "--id id")

		load("id,Note,Status\n1,KEY-a1,paid\n2,KEY-a1,paid\n", "")
		if out := h.exec(line, exitDiscrepancies); strings.Contains(out, doubt) {
			t.Errorf("got\n%s\nwant no doubt about a column that shows a duplicate", out)
		}
	})
}

func TestCompareQuotesTheTablesHeaderBelowASummary(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		const table = "Date;End to end;Booking\n2000-01-01;abc;8801\n2000-01-01;def;8802\n"
		for _, summary := range []string{"", "Account;Total\nDE89;84,00\n\n", "Account;From;Total\nDE89;2000;84,00\n"} {
			h.input = summary + table
			out := h.exec("compare -o refund -", exitUsage)
			wantTexts(t, out, `"Date;End to end;Booking"`, "Name the columns")
			if strings.Contains(out, "Account") || strings.Contains(out, "add a first line") {
				t.Errorf("got %s, want neither the summary nor advice to add a header", out)
			}
		}
	})
}

func TestCompareNamesTheIgnoreFlagForABalanceWithoutAnAmount(t *testing.T) {
	withRefunds(t, func(t *testing.T, h *harness, load func(text, value string)) {
		const line = "compare -o refund - --paid Amount=negative" + twoDays
		const statement = "Account holder,Text,reference,id,Amount\n" +
			"Acme Trading Limited,VALUE,,,\n" +
			"Acme Trading Limited,Refund,KEY-a1,8800000001,-42.00\n" +
			"Acme Trading Limited,Refund,KEY-a2,8800000002,-42.00\n" +
			"Acme Trading Limited,Refund,,8800000003,-42.00\n"
		load(statement, "Opening balance")
		wantTexts(t, h.exec(line, exitRejected), "line 2 of -", `add --ignore "text=opening balance*"`)
		h.exec(line+" --ignore text=opening~balance*", exitOK)

		load(statement, "Refund") // Every cell that could select this line would also exclude a payment.
		if out := h.exec(line, exitRejected); strings.Contains(out, "add --ignore") {
			t.Errorf("got %s, want no pattern", out)
		}
	})
}
