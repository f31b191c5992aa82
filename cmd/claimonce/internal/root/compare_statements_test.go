package root_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

// A statementCase is a provider statement to compare against three refunds, a, b and c, whose provider IDs are 70000001
// to 70000003. Refund c took two attempts. In text, <a> expands to the downstream key of refund a, <a20> and <a30> to
// its first 20 or 30 hex digits, and <a16> to its first 16 digits with the hyphens kept. <charge> expands to the
// downstream key of a different operation, whose provider ID is ch_1.
type statementCase struct {
	name, text, flags string
	code              int
	want              string
}

const (
	twoDays  = " --from 2000-01-01 --to 2000-01-03"
	statuses = " --paid status=paid --paid status=pending --declined status=declined --returned status=returned"
	nightly  = twoDays + statuses
	restored = " --step refund --keys <list>" + statuses

	headerRow = "id,reference,status,note\n"
	rowA      = "70000001,<a>,paid,\n"
	rowsBC    = "70000002,<b>,paid,\n70000003,<c>,paid,\n"
	allPaid   = headerRow + rowA + rowsBC
)

func checkStatements(t *testing.T, cases []statementCase) {
	t.Helper()
	withCLI(t, func(t *testing.T, h *harness) {
		pairs := []string{"<list>", h.file("keys.txt", "a\nb\nc\n")}
		pairs = append(pairs, "<charge>", h.runStep("charge", "a", "ch_1", nil))
		time.Sleep(time.Hour)
		h.refund("c", "", dedupe.NotCommitted(errReset))
		time.Sleep(13 * time.Hour)
		for i, order := range []string{"a", "b", "c"} {
			key := h.refund(order, fmt.Sprint(70000001+i), nil)
			digits := strings.ReplaceAll(key, "-", "")
			pairs = append(pairs, "<"+order+">", key, "<"+order+"20>", digits[:20], "<"+order+"30>", digits[:30])
			pairs = append(pairs, "<"+order+"16>", key[:18])
		}
		time.Sleep(5 * 24 * time.Hour)
		fill := strings.NewReplacer(pairs...).Replace
		for _, c := range cases {
			h.input = fill(c.text)
			code, out, errs := h.run("compare -o refund -" + fill(c.flags))
			reassures := code != exitOK && strings.Contains(out, "No discrepancies")
			if code != c.code || !strings.Contains(out+errs, c.want) || reassures {
				t.Errorf("%s: got exit %d, want %d and %q:\n%s%s", c.name, code, c.code, c.want, out, errs)
			}
		}
	})
}

func TestCompareSucceedsOnlyIfEverythingWasChecked(t *testing.T) {
	const (
		twice = allPaid + "70000009,<a>,paid,\n"
		short = headerRow + rowsBC
	)
	checkStatements(t, []statementCase{
		{"a healthy day", allPaid, nightly, exitOK, "No discrepancies."},
		{"a quiet day", headerRow, statuses + " --from 2000-01-03 --to 2000-01-05", exitOK, ""},
		{"a step that has never run", allPaid, nightly + " --step refund,release", exitOK, ""},
		{"unknown status on an ignored line", allPaid + "5,rent,booked,\n", nightly + " --ignore id=5", exitOK, ""},
		{"a wrong step", short, nightly + " --step pay-back", exitRejected, `the records have ["refund"]`},
		{"a wrong operation", twice, nightly + " -o refunds", exitRejected, "check the operation"},
		{"a wrong tenant", twice, nightly + " -t acme", exitRejected, "the tenant"},
		{"a wrong year", short, statuses + " --from 1999-01-01 --to 1999-01-03", exitRejected, "oldest record"},
		{"period ends in the future", allPaid, nightly + " --to 2000-01-07", exitRejected, "has not ended"},
		{
			"only recent steps and no lines", headerRow, statuses + " --from 1999-12-30 --to 2000-01-01T14:30:00Z",
			exitRejected, "nothing was checked",
		},
		{"no period", headerRow, statuses, exitRejected, "start and end of the period"},
		{"a new status", allPaid + "70000009,<a>,in_transit,\n", nightly, exitRejected, "status=in_transit"},
		{"new status, no key", allPaid + "9,,in_transit,\n", nightly + " --reference=", exitRejected, "in_transit"},
		{"--paid on the wrong column", allPaid, twoDays + " --paid note=", exitRejected, "status=paid"},
		{"no status column", "id,reference,Stand,note\n" + rowA + rowsBC, twoDays, exitRejected, "the column that"},
		{"wildcard status", allPaid, twoDays + " --paid status=*", exitFailed, "list each value"},
		{"all keys are paid", allPaid, restored, exitOK, "a\nb\nc\n"},
		{"an outdated statement", short, restored, exitRejected, "outdated"},
	})
}

func TestCompareReportsEveryPaymentThatIsNeitherMatchedNorIgnored(t *testing.T) {
	const (
		manual  = allPaid + "9,manual portal,paid,\n"
		payroll = allPaid + "8,Payroll 1/2000,paid,\n"
		ignore  = " --ignore reference=payroll~*"
	)
	checkStatements(t, []statementCase{
		{"a payment by hand", manual, nightly + ignore, exitDiscrepancies, "9 (line 5)"},
		{"after a restore", manual, restored, exitDiscrepancies, "paid by hand"},
		{"an unlisted status", allPaid + "9,manual portal,sent,\n", nightly, exitRejected, "status=sent"},
		{"other business", payroll, nightly + ignore, exitOK, "1 line excluded by --ignore"},
		{"other business after a restore", payroll, restored + ignore, exitOK, "a\nb\nc\n"},
		{"incoming money", allPaid + "9,invoice 7,returned,\n", nightly, exitOK, "line 5"},
		{
			"a pattern spares keys", allPaid + "9,<a>,paid,\n", nightly + " --ignore reference=*-*",
			exitDiscrepancies, "duplicate ",
		},
		{"a pattern for everything", manual, nightly + " --ignore reference=**", exitFailed, "list each value"},
		{"only --ignore", "id,reference,Stand,note\n" + rowA + rowsBC, twoDays + ignore, exitRejected, "the column"},
	})
}

func TestCompareRejectsPeriodTooShortForMaxLatency(t *testing.T) {
	const short = headerRow + rowsBC
	checkStatements(t, []statementCase{
		{"latency covers the whole period", short, nightly + " --max-latency 48h", exitRejected, "latency"},
		{"latency leaves only half a day", short, nightly + " --max-latency 36h", exitRejected, "latency"},
		{"four-day period", short, nightly + " --max-latency 48h --to 2000-01-05", exitDiscrepancies, "missing "},
	})
}

func TestCompareReportsAPaymentThatFailedLater(t *testing.T) {
	const want = "returned     -       refund     a "
	var cases []statementCase
	for _, row := range []string{
		"70000001,<a>,declined,\n", "70000001,,declined,\n", "70000009,<a>,declined,\n", "70000009,<a>,returned,\n",
		"70000009,,returned,Return of 70000001.\n", "70000009,,returned,EREF+<a20>\n",
	} {
		const pending = "70000001,<a>,pending,\n"
		for _, rows := range []string{pending + row, row + pending} {
			cases = append(cases,
				statementCase{rows, headerRow + rows + rowsBC, nightly, exitDiscrepancies, want},
				statementCase{rows, headerRow + rows + rowsBC, restored, exitDiscrepancies, "2 paid, 0 partially paid"})
		}
		daysLater := statuses + " --from 2000-01-03 --to 2000-01-05"
		cases = append(cases, statementCase{row, headerRow + row, daysLater, exitDiscrepancies, want})
	}
	checkStatements(t, cases)
}

func TestCompareEvaluatesAllLinesForStepTogether(t *testing.T) {
	const (
		amounts = "id;reference;Betrag;art\n70000001;<a>;-1,00;x\n70000002;<b>;2,00-;x\n70000003;<c>;(3);x\n"
		back    = amounts + "70000001;<a>;1,00;x\n"
		debits  = twoDays + " --paid betrag=negative"
	)
	checkStatements(t, []statementCase{
		{"pending, then paid", allPaid + "70000001,<a>,pending,soon\n", nightly, exitOK, ""},
		{"a decline and a retry", allPaid + "70000009,<c>,declined,\n", nightly, exitRejected, "payment stands"},
		{
			"a decline in the period after the payment", headerRow + "70000009,<c>,declined,\n",
			nightly + " --from 2000-01-01T14:30:00Z", exitRejected, "payment stands",
		},
		{"a return after a retry", allPaid + "70000009,<c>,returned,\n", nightly, exitDiscrepancies, "returned "},
		{"a reversed second payment", allPaid + "9,<a>,paid,\n9,<a>,returned,\n", nightly, exitOK, ""},
		{"a fee", allPaid + "70000001,<a>,fee,\n", nightly + " --ignore status=fee", exitOK, "by --ignore"},
		{"a key in another cell", allPaid + "9,,paid,<a>\n", nightly, exitDiscrepancies, "duplicate "},
		{"an id in another cell", allPaid + "9,,paid,70000001\n", nightly, exitDiscrepancies, "no_record "},
		{"a's ID, c's key in note", allPaid + "9,,declined,70000001 <c>\n", nightly, exitDiscrepancies, "inspect a"},
		{"a's ID with c's key", allPaid + "70000001,<c>,declined,\n", nightly, exitDiscrepancies, "inspect a"},
		{"debits", amounts, debits, exitOK, ""},
		{"an unclassified credit", back, debits, exitRejected, "betrag=positive"},
		{"a credit", back, debits + " --returned betrag=positive", exitDiscrepancies, "returned "},
		{"a credit in an unread column", back, twoDays + " --paid art=x", exitRejected, "share an id"},
		{"a changing column", allPaid + headerRow + "70000001,<a>,paid,x\n", nightly + " --paid note=*", exitOK, ""},
	})
}

func TestCompareMatchesTruncatedKeys(t *testing.T) {
	const short = headerRow + "70000001,<a20>,paid,\n70000002,<b30>,paid,\n70000003,<c>,paid,\n"
	checkStatements(t, []statementCase{
		{"nightly", short, nightly + " --id=", exitOK, ""},
		{"after a restore", short, restored, exitOK, "a\nb\nc\n"},
		{"a second payment", allPaid + "9,<a20>,paid,\n", nightly, exitDiscrepancies, "duplicate "},
		{"a lost record", allPaid + "9,0b0e8f2c111142228333,paid,\n", nightly, exitDiscrepancies, "no_record "},
	})
}

func TestCompareDoesNotReportDifferentIDFormatAsDuplicate(t *testing.T) {
	checkStatements(t, []statementCase{
		{"a prefix", strings.ReplaceAll(allPaid, "\n7", "\nTRANSFER-7"), nightly, exitOK, ""},
		{"other ids", strings.ReplaceAll(allPaid, "\n7", "\ntxn_"), nightly, exitRejected, "IDs do not"},
	})
}

func TestCompareAcceptsFootersButRejectsTruncatedFiles(t *testing.T) {
	const (
		body = "\"RH\",2000/01/03,\n\"FH\",01\nCH,id,reference,status\n" +
			"SB,70000001,<a>,paid\nSB,70000002,<b>,paid\nSB,70000003,<c>,paid\n"
		report = body + "SF,3\nSC,3\nRF,3\nRC,3\nFF,3\n"
		ragged = headerRow + "70000001,<a>,paid\n70000002,<b>,paid,,\n70000003,<c>,paid,\nTotal,3\n"
	)
	checkStatements(t, []statementCase{
		{"footers", report, nightly, exitOK, ""},
		{"two reports", report + report, restored, exitOK, ""},
		{"ragged rows", ragged, nightly, exitOK, ""},
		{"a closing quote at the end", allPaid + `9,,paid,"rent"`, nightly + " --ignore note=rent", exitOK, ""},
		{"truncated before the footers", body, nightly, exitFailed, "cut short"},
		{"a section", "SH,x\n" + allPaid + "SF,3\nSF,0\n", nightly, exitOK, ""},
		{"truncated before the section footer", "SH,x\n" + allPaid, nightly, exitFailed, "cut short"},
		{"a trailer", "H,P11KFUN\n" + allPaid + "L,3\n", nightly, exitOK, ""},
		{"truncated before the trailer", "H,P11KFUN\n" + allPaid, nightly, exitFailed, "cut short"},
		{"no header", rowA + rowsBC, nightly, exitUsage, "add a first line"},
		{"truncated between rows", headerRow + rowA, nightly, exitDiscrepancies, "missing "},
		{"truncated in the first cell", allPaid + "700", nightly, exitFailed, "cut short"},
		{"truncated in the last cell", allPaid + "9,,paid,re", nightly, exitFailed, "cut short"},
		{"row truncated inside a key", allPaid + "70000009,0b0e\n", nightly, exitFailed, "the row has 2 cells"},
		{"row truncated after a key", allPaid + "9,<a>\n", nightly, exitFailed, "the row has 2 cells"},
		{"shifted past the last column", allPaid + "9,1,<a>,paid,x\n", nightly, exitFailed, "the row has 5 cells"},
		{"shifted right", allPaid + "9,1,<a>,paid,\n", nightly, exitRejected, "line 5"},
		{"shifted left", allPaid + "<a>,paid,x\n", nightly, exitRejected, "line 5"},
		{"a section below", allPaid + "Returns\nclosed,70000001\n", nightly, exitRejected, "don't match the header"},
		{"a section above", "Returns\nclosed,70000001\n" + allPaid, nightly, exitRejected, "don't match the header"},
	})
}

const laterNight = statuses + " --from 2000-01-03 --to 2000-01-05"

func TestCompareChecksThatPaymentsFallWithinPeriod(t *testing.T) {
	const charged = headerRow + "ch_1,<charge>,paid,\n"
	checkStatements(t, []statementCase{
		{"an old file", allPaid, laterNight, exitRejected, "older than the period"},
		{"a slow bank", allPaid, laterNight + " --max-latency 36h --to 2000-01-06", exitOK, ""},
		{"a late line without an id", headerRow + rowA, laterNight + " --id=", exitRejected, "from 2000-01-01"},
		{"a decline long after a retry", headerRow + "9,<c>,declined,\n", laterNight, exitDiscrepancies, "returned "},
		{"a late reversal", headerRow + "9,<a>,returned,\n", laterNight, exitDiscrepancies, "reversal of a duplicate"},
		{
			"a quiet day with fees", headerRow + "5,rent,paid,\n6,,fee,\n",
			laterNight + " --ignore reference=rent --ignore status=fee", exitOK, "",
		},
		{"quiet day, no keys", headerRow + "5,,paid,\n", laterNight + " --reference=", exitDiscrepancies, "no_record"},
		{"a quiet day on a shared account", charged, laterNight, exitOK, ""},
		{"the wrong operation", charged + "ch_2,<charge>,paid,\n", laterNight, exitRejected, "paid twice"},
		{"unclassified pair", headerRow + "1,<charge>,ok,\n2,<charge>,ok,\n", laterNight, exitRejected, "paid twice"},
	})
}

func TestCompareRequiresLongerPeriodIfAttemptsAreDaysApart(t *testing.T) {
	for days, want := range map[int]int{1: exitOK, 2: exitRejected, 5: exitRejected} {
		withCLI(t, func(t *testing.T, h *harness) {
			time.Sleep(12 * time.Hour)
			first := h.refund("a", "", errReset) + ",re_1\n"
			time.Sleep(time.Duration(days) * 24 * time.Hour)
			h.input = "reference,id\n" + first
			const firstDay = "compare -o refund - --from 2000-01-01 --to 2000-01-02"
			wantTexts(t, h.exec(firstDay, exitOK), "do not retry it: operation refund, key a,")
			h.exec("allow-retry -o refund a --reason overlooked --yes", exitOK)
			h.input = "reference,id\n" + h.refund("a", "re_2", nil) + ",re_2\n"
			time.Sleep(48 * time.Hour)
			night := fmt.Sprintf("compare -o refund - --from 2000-01-%02d --to 2000-01-%02d", days+1, days+3)
			h.exec(night, want)
			h.input += first
			h.exec(night+" --from 2000-01-01", exitDiscrepancies)
		})
	}
}

func TestCompareRequiresEarlierStatementsForUnmatchedMultiDayStep(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		time.Sleep(12 * time.Hour)
		h.refund("a", "", errReset)
		time.Sleep(4 * 24 * time.Hour)
		h.exec("allow-retry -o refund a --reason unpaid --yes", exitOK)
		h.refund("a", "re_1", nil)
		h.input = "reference,id\n" + h.refund("b", "re_2", nil) + ",re_2\n"
		time.Sleep(4 * 24 * time.Hour)
		const night = "compare -o refund - --from 2000-01-04 --to 2000-01-06"
		wantTexts(t, h.exec(night, exitRejected), "may be missing", "from 2000-01-01")
		wantTexts(t, h.exec(night+" --from 2000-01-01", exitDiscrepancies), "missing ")
	})
}

func TestCompareNeverIgnoresLineThatReferencesStep(t *testing.T) {
	const unsure = "2 paid, 1 partially paid"
	checkStatements(t, []statementCase{
		{
			"a return under another key", allPaid + "9,<charge>,returned,70000001\n", nightly, exitDiscrepancies,
			"returned ",
		},
		{"new status, other key", allPaid + "9,<charge>,held,70000001\n", nightly, exitRejected, "status=held"},
		{"a payment under another key", allPaid + "9,<charge>,paid,<a>\n", nightly, exitDiscrepancies, "duplicate "},
		{"the other key's own payment", allPaid + "ch_1,<charge>,paid,<a>\n", nightly, exitOK, ""},
		{"the other key's own return", allPaid + "ch_1,<charge>,returned,70000001\n", nightly, exitOK, ""},
		{"an id in a word", allPaid + "9,REF70000001,returned,\n", nightly, exitDiscrepancies, "returned "},
		{"a truncated key", allPaid + "9,<a16>,paid,\n", nightly, exitDiscrepancies, "duplicate "},
		{"only a truncated key", headerRow + "1,<a16>,paid,\n" + rowsBC, restored, exitOK, "a\nb\nc\n"},
		{
			"only a fee", headerRow + "1,<a>,fee,\n" + rowsBC, restored + " --ignore status=fee", exitDiscrepancies,
			unsure,
		},
		{"key only in a note", headerRow + "2,<b>,paid,<a>\n3,<c>,paid,\n", restored, exitDiscrepancies, unsure},
	})
}

func TestCompareFlagsCannotHideFailedPayment(t *testing.T) {
	const reverted = "id,reference,State\n1,<a>,REVERTED\n" + rowsBC
	const ignoring = nightly + " --paid note= --ignore note=0"
	cases := []statementCase{
		{"an ignored decline", allPaid + "70000001,<a>,declined,0\n", ignoring, exitDiscrepancies, "returned "},
		{"an ignored new status", allPaid + "70000001,<a>,held,0\n", ignoring, exitRejected, "status=held"},
		{"an ignored void", allPaid, nightly + " --ignore status=Void", exitFailed, "could hide"},
		{"an ignored void fee", allPaid, nightly + " --ignore status=void_fee", exitOK, ""},
		{"wildcard state", reverted, twoDays + " --paid state=*", exitRejected, "state=reverted"},
	}
	for _, column := range []string{"direction", "gross in holding currency", "refunded_amount", "gift status"} {
		text := "id,reference,art," + column + "\n" + rowA + rowsBC
		cases = append(cases, statementCase{column, text, twoDays + " --paid art=paid", exitRejected, column + "="})
	}
	checkStatements(t, cases)
}

func TestCompareMergesOnlyLinesFromSameTransaction(t *testing.T) {
	const (
		stages = "id,reference,status,capture id\n70000001,<a>,paid,x\n" + rowsBC
		unsure = "a second payment or a return"
	)
	timed := strings.ReplaceAll(allPaid, ",\n", ",14:00:07\n")
	checkStatements(t, []statementCase{
		{"duplicate line in one export", allPaid + rowA, nightly, exitRejected, unsure},
		{"only note differs", allPaid + "70000001,<a>,paid,x\n", nightly + " --paid note=*", exitRejected, unsure},
		{"stages", stages + "70000001,<a>,pending,x\n70000002,<b>,pending,y\n", nightly, exitOK, ""},
		{"a stage of another capture", stages + "70000001,<a>,pending,y\n", nightly, exitRejected, unsure},
		{"an overlap with times", timed + timed, nightly + " --id=", exitOK, ""},
		{"extra duplicate", timed + timed + "70000001,<a>,paid,14:00:07\n", nightly + " --id=", exitRejected, unsure},
		{"an overlap without times", allPaid + allPaid, nightly + " --id=", exitRejected, unsure},
	})
}
