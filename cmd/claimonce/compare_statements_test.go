package main

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

// A statementCase is a statement of the refunds a, b and c, with the ids 70000001 to 70000003. The refund c took two
// attempts. In text, <a> stands for a step's key, and <a20> and <a30> for that many of its digits.
// <a16> has its hyphens too. <charge> is the key of another operation's step, with the id ch_1.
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
	onCall(t, func(t *testing.T, r *rig) {
		pairs := []string{"<list>", r.file("keys.txt", "a\nb\nc\n")}
		pairs = append(pairs, "<charge>", r.runStep("charge", "a", "ch_1", nil))
		time.Sleep(time.Hour)
		r.refund("c", "", dedupe.NotCommitted(errReset))
		time.Sleep(13 * time.Hour)
		for i, order := range []string{"a", "b", "c"} {
			key := r.refund(order, fmt.Sprint(70000001+i), nil)
			digits := strings.ReplaceAll(key, "-", "")
			pairs = append(pairs, "<"+order+">", key, "<"+order+"20>", digits[:20], "<"+order+"30>", digits[:30])
			pairs = append(pairs, "<"+order+"16>", key[:18])
		}
		time.Sleep(5 * 24 * time.Hour)
		fill := strings.NewReplacer(pairs...).Replace
		for _, c := range cases {
			r.input = fill(c.text)
			code, out, errs := r.run("compare -o refund -" + fill(c.flags))
			reassures := code != exitDone && strings.Contains(out, "No differences")
			if code != c.code || !strings.Contains(out+errs, c.want) || reassures {
				t.Errorf("%s: got exit %d, want %d and %q:\n%s%s", c.name, code, c.code, c.want, out, errs)
			}
		}
	})
}

func TestCompareSucceedsOnlyIfItHasCheckedEverything(t *testing.T) {
	const (
		twice = allPaid + "70000009,<a>,paid,\n"
		short = headerRow + rowsBC
	)
	checkStatements(t, []statementCase{
		{"a healthy day", allPaid, nightly, exitDone, "No differences."},
		{"a quiet day", headerRow, statuses + " --from 2000-01-03 --to 2000-01-05", exitDone, ""},
		{"a step that has never run", allPaid, nightly + " --step refund,release", exitDone, ""},
		{"the status of a foreign line", allPaid + "5,rent,booked,\n", nightly, exitDone, ""},
		{"a wrong step", short, nightly + " --step pay-back", exitRefused, `the records have ["refund"]`},
		{"a wrong operation", twice, nightly + " -o refunds", exitRefused, "check the operation"},
		{"a wrong tenant", twice, nightly + " -t acme", exitRefused, "the tenant"},
		{"a wrong year", short, statuses + " --from 1999-01-01 --to 1999-01-03", exitRefused, "oldest record"},
		{"the future", allPaid, nightly + " --to 2000-01-07", exitRefused, "has not ended"},
		{
			"only recent steps, and no line", headerRow, statuses + " --from 1999-12-30 --to 2000-01-01T14:30:00Z",
			exitRefused, "nothing was checked",
		},
		{"no period", headerRow, statuses, exitRefused, "from when"},
		{"a new status", allPaid + "70000009,<a>,in_transit,\n", nightly, exitRefused, "status=in_transit"},
		{"the same, by ids", allPaid + "9,,in_transit,\n", nightly + " --reference=", exitRefused, "in_transit"},
		{"another column for the status", allPaid, twoDays + " --paid note=", exitRefused, "status=paid"},
		{"no status at all", "id,reference,Stand,note\n" + rowA + rowsBC, twoDays, exitRefused, "the column that"},
		{"any status", allPaid, twoDays + " --paid status=*", exitFailed, "name each value"},
		{"all keys are paid", allPaid, restored, exitDone, "a\nb\nc\n"},
		{"an outdated statement", short, restored, exitRefused, "outdated"},
	})
}

func TestCompareRefusesAPeriodThatTheLatencyUsesUp(t *testing.T) {
	const short = headerRow + rowsBC
	checkStatements(t, []statementCase{
		{"all of it", short, nightly + " --max-latency 48h", exitRefused, "latency"},
		{"each afternoon", short, nightly + " --max-latency 36h", exitRefused, "latency"},
		{"four days", short, nightly + " --max-latency 48h --to 2000-01-05", exitDiffers, "missing "},
	})
}

func TestCompareReportsAPaymentThatFailedLater(t *testing.T) {
	const want = "returned    0:6:refunda"
	var cases []statementCase
	for _, row := range []string{
		"70000001,<a>,declined,\n", "70000001,,declined,\n", "70000009,<a>,declined,\n", "70000009,<a>,returned,\n",
		"70000009,,returned,Return of 70000001.\n", "70000009,,returned,EREF+<a20>\n",
	} {
		const pending = "70000001,<a>,pending,\n"
		for _, rows := range []string{pending + row, row + pending} {
			cases = append(cases,
				statementCase{rows, headerRow + rows + rowsBC, nightly, exitDiffers, want},
				statementCase{rows, headerRow + rows + rowsBC, restored, exitDiffers, "2 paid, 0 partly paid"})
		}
		daysLater := statuses + " --from 2000-01-03 --to 2000-01-05"
		cases = append(cases, statementCase{row, headerRow + row, daysLater, exitDiffers, want})
	}
	checkStatements(t, cases)
}

func TestCompareJudgesAllLinesOfAStepTogether(t *testing.T) {
	const (
		amounts = "id;reference;Betrag;art\n70000001;<a>;-1,00;x\n70000002;<b>;2,00-;x\n70000003;<c>;(3);x\n"
		back    = amounts + "70000001;<a>;1,00;x\n"
		debits  = twoDays + " --paid betrag=negative"
	)
	checkStatements(t, []statementCase{
		{"pending, then paid", allPaid + "70000001,<a>,pending,soon\n", nightly, exitDone, ""},
		{"a decline and a retry", allPaid + "70000009,<c>,declined,\n", nightly, exitRefused, "payment stands"},
		{
			"the same, just after its payment's period", headerRow + "70000009,<c>,declined,\n",
			nightly + " --from 2000-01-01T14:30:00Z", exitRefused, "payment stands",
		},
		{"a return after a retry", allPaid + "70000009,<c>,returned,\n", nightly, exitDiffers, "returned "},
		{"a reversed second payment", allPaid + "9,<a>,paid,\n9,<a>,returned,\n", nightly, exitDone, ""},
		{"a fee", allPaid + "70000001,<a>,fee,\n", nightly + " --ignore status=fee", exitDone, "--ignore leaves"},
		{"a key in another cell", allPaid + "9,,paid,<a>\n", nightly, exitDiffers, "twice "},
		{"an id in another cell", allPaid + "9,,paid,70000001\n", nightly, exitDiffers, "no_record "},
		{"a's id beside c's key", allPaid + "9,,declined,70000001 <c>\n", nightly, exitDiffers, "refunda"},
		{"a's id under c's key", allPaid + "70000001,<c>,declined,\n", nightly, exitDiffers, "refunda"},
		{"debits", amounts, debits, exitDone, ""},
		{"an unclassified credit", back, debits, exitRefused, "betrag=positive"},
		{"a credit", back, debits + " --returned betrag=positive", exitDiffers, "returned "},
		{"a credit in an unread column", back, twoDays + " --paid art=x", exitRefused, "share an id"},
		{"a changing column", allPaid + headerRow + "70000001,<a>,paid,x\n", nightly + " --paid note=*", exitDone, ""},
	})
}

func TestCompareReadsShortKeys(t *testing.T) {
	const short = headerRow + "70000001,<a20>,paid,\n70000002,<b30>,paid,\n70000003,<c>,paid,\n"
	checkStatements(t, []statementCase{
		{"nightly", short, nightly + " --id=", exitDone, ""},
		{"after a restore", short, restored, exitDone, "a\nb\nc\n"},
		{"a second payment", allPaid + "9,<a20>,paid,\n", nightly, exitDiffers, "twice "},
		{"a lost record", allPaid + "9,0b0e8f2c111142228333,paid,\n", nightly, exitDiffers, "no_record "},
	})
}

func TestCompareDoesNotCallAnotherKindOfIDASecondPayment(t *testing.T) {
	checkStatements(t, []statementCase{
		{"a prefix", strings.ReplaceAll(allPaid, "\n7", "\nTRANSFER-7"), nightly, exitDone, ""},
		{"other ids", strings.ReplaceAll(allPaid, "\n7", "\ntxn_"), nightly, exitRefused, "no id does"},
	})
}

func TestCompareReadsFootersButNoFileThatWasCutShort(t *testing.T) {
	const (
		body = "\"RH\",2000/01/03,\n\"FH\",01\nCH,id,reference,status\n" +
			"SB,70000001,<a>,paid\nSB,70000002,<b>,paid\nSB,70000003,<c>,paid\n"
		report = body + "SF,3\nSC,3\nRF,3\nRC,3\nFF,3\n"
		ragged = headerRow + "70000001,<a>,paid\n70000002,<b>,paid,,\n70000003,<c>,paid,\nTotal,3\n"
	)
	checkStatements(t, []statementCase{
		{"footers", report, nightly, exitDone, ""},
		{"two reports", report + report, restored, exitDone, ""},
		{"ragged rows", ragged, nightly, exitDone, ""},
		{"a closing quote at the end", allPaid + `9,,paid,"rent"`, nightly, exitDone, ""},
		{"cut before the footers", body, nightly, exitFailed, "cut short"},
		{"a section", "SH,x\n" + allPaid + "SF,3\nSF,0\n", nightly, exitDone, ""},
		{"cut before its footer", "SH,x\n" + allPaid, nightly, exitFailed, "cut short"},
		{"a trailer", "H,P11KFUN\n" + allPaid + "L,3\n", nightly, exitDone, ""},
		{"cut before the trailer", "H,P11KFUN\n" + allPaid, nightly, exitFailed, "cut short"},
		{"no header", rowA + rowsBC, nightly, exitUsage, "put a line before it"},
		{"cut between rows", headerRow + rowA, nightly, exitDiffers, "missing "},
		{"cut in the first cell", allPaid + "700", nightly, exitFailed, "cut short"},
		{"cut in the last cell", allPaid + "9,,paid,re", nightly, exitFailed, "cut short"},
		{"cut in a key, and saved", allPaid + "70000009,0b0e\n", nightly, exitFailed, "it has 2 cells"},
		{"cut after a key, and saved", allPaid + "9,<a>\n", nightly, exitFailed, "it has 2 cells"},
		{"shifted over the edge", allPaid + "9,1,<a>,paid,x\n", nightly, exitFailed, "it has 5 cells"},
		{"shifted right", allPaid + "9,1,<a>,paid,\n", nightly, exitRefused, "line 5"},
		{"shifted left", allPaid + "<a>,paid,x\n", nightly, exitRefused, "line 5"},
		{"a section below", allPaid + "Returns\nclosed,70000001\n", nightly, exitRefused, "don't fit the header"},
		{"a section above", "Returns\nclosed,70000001\n" + allPaid, nightly, exitRefused, "don't fit the header"},
	})
}

const laterNight = statuses + " --from 2000-01-03 --to 2000-01-05"

func TestCompareChecksThatPaymentsFitThePeriod(t *testing.T) {
	const charged = headerRow + "ch_1,<charge>,paid,\n"
	checkStatements(t, []statementCase{
		{"an old file", allPaid, laterNight, exitRefused, "older than the period"},
		{"a slow bank", allPaid, laterNight + " --max-latency 36h --to 2000-01-06", exitDone, ""},
		{"a late line without an id", headerRow + rowA, laterNight + " --id=", exitRefused, "from 2000-01-01"},
		{"a decline long after a retry", headerRow + "9,<c>,declined,\n", laterNight, exitDiffers, "returned "},
		{"a late reversal", headerRow + "9,<a>,returned,\n", laterNight, exitDiffers, "reversal of an extra"},
		{"a quiet day with fees", headerRow + "5,rent,paid,\n6,,fee,\n", laterNight, exitDone, ""},
		{"the same, by ids", headerRow + "5,,paid,\n", laterNight + " --reference=", exitDiffers, "no_record"},
		{"a quiet day on a shared account", charged, laterNight, exitDone, ""},
		{"the wrong operation", charged + "ch_2,<charge>,paid,\n", laterNight, exitRefused, "paid twice"},
		{"and unclassified", headerRow + "1,<charge>,ok,\n2,<charge>,ok,\n", laterNight, exitRefused, "paid twice"},
	})
}

func TestCompareAsksForAllAttemptsUnlessAnEarlierNightSawThem(t *testing.T) {
	for days, want := range map[int]int{1: exitDone, 2: exitRefused, 5: exitRefused} {
		onCall(t, func(t *testing.T, r *rig) {
			time.Sleep(12 * time.Hour)
			first := r.refund("a", "", errReset) + ",re_1\n"
			time.Sleep(time.Duration(days) * 24 * time.Hour)
			r.input = "reference,id\n" + first
			const firstDay = "compare -o refund - --from 2000-01-01 --to 2000-01-02"
			wantTexts(t, r.does(firstDay, exitDone), "do not retry it: 0:6:refunda")
			r.does("allow-retry -o refund a --reason overlooked --yes --resend sam", exitDone)
			r.input = "reference,id\n" + r.refund("a", "re_2", nil) + ",re_2\n"
			time.Sleep(48 * time.Hour)
			night := fmt.Sprintf("compare -o refund - --from 2000-01-%02d --to 2000-01-%02d", days+1, days+3)
			r.does(night, want)
			r.input += first
			r.does(night+" --from 2000-01-01", exitDiffers)
		})
	}
}

func TestCompareAsksForAllStatementsIfALongStepHasNoLine(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		time.Sleep(12 * time.Hour)
		r.refund("a", "", errReset)
		time.Sleep(4 * 24 * time.Hour)
		r.does("allow-retry -o refund a --reason unpaid --yes --resend sam", exitDone)
		r.refund("a", "re_1", nil)
		r.input = "reference,id\n" + r.refund("b", "re_2", nil) + ",re_2\n"
		time.Sleep(4 * 24 * time.Hour)
		const night = "compare -o refund - --from 2000-01-04 --to 2000-01-06"
		wantTexts(t, r.does(night, exitRefused), "may be missing", "from 2000-01-01")
		wantTexts(t, r.does(night+" --from 2000-01-01", exitDiffers), "missing ")
	})
}

func TestCompareDropsNoLineThatNamesAStep(t *testing.T) {
	const unsure = "2 paid, 1 partly paid"
	checkStatements(t, []statementCase{
		{"a return under another key", allPaid + "9,<charge>,returned,70000001\n", nightly, exitDiffers, "returned "},
		{"a new status under it", allPaid + "9,<charge>,held,70000001\n", nightly, exitRefused, "status=held"},
		{"a payment under it", allPaid + "9,<charge>,paid,<a>\n", nightly, exitDiffers, "twice "},
		{"that key's own payment", allPaid + "ch_1,<charge>,paid,<a>\n", nightly, exitDone, ""},
		{"that key's own return", allPaid + "ch_1,<charge>,returned,70000001\n", nightly, exitDone, ""},
		{"an id in a word", allPaid + "9,REF70000001,returned,\n", nightly, exitDiffers, "returned "},
		{"a cut key", allPaid + "9,<a16>,paid,\n", nightly, exitDiffers, "twice "},
		{"only a cut key", headerRow + "1,<a16>,paid,\n" + rowsBC, restored, exitDone, "a\nb\nc\n"},
		{"only a fee", headerRow + "1,<a>,fee,\n" + rowsBC, restored + " --ignore status=fee", exitDiffers, unsure},
		{"only a second cell", headerRow + "2,<b>,paid,<a>\n3,<c>,paid,\n", restored, exitDiffers, unsure},
	})
}

func TestNoFlagOfCompareHidesAFailure(t *testing.T) {
	const reverted = "id,reference,State\n1,<a>,REVERTED\n" + rowsBC
	const ignoring = nightly + " --paid note= --ignore note=0"
	cases := []statementCase{
		{"an ignored decline", allPaid + "70000001,<a>,declined,0\n", ignoring, exitDiffers, "returned "},
		{"an ignored new status", allPaid + "70000001,<a>,held,0\n", ignoring, exitRefused, "status=held"},
		{"an ignored void", allPaid, nightly + " --ignore status=Void", exitFailed, "could hide"},
		{"its fee", allPaid, nightly + " --ignore status=void_fee", exitDone, ""},
		{"any state", reverted, twoDays + " --paid state=*", exitRefused, "state=reverted"},
	}
	for _, column := range []string{"direction", "gross in holding currency", "refunded_amount", "gift status"} {
		text := "id,reference,art," + column + "\n" + rowA + rowsBC
		cases = append(cases, statementCase{column, text, twoDays + " --paid art=paid", exitRefused, column + "="})
	}
	checkStatements(t, cases)
}

func TestCompareMergesOnlyLinesThatAreOneBooking(t *testing.T) {
	const (
		stages = "id,reference,status,capture id\n70000001,<a>,paid,x\n" + rowsBC
		unsure = "a copy, a return or a second payment"
	)
	timed := strings.ReplaceAll(allPaid, ",\n", ",14:00:07\n")
	checkStatements(t, []statementCase{
		{"a copy in one export", allPaid + rowA, nightly, exitRefused, unsure},
		{"a copy but for *", allPaid + "70000001,<a>,paid,x\n", nightly + " --paid note=*", exitRefused, unsure},
		{"stages", stages + "70000001,<a>,pending,x\n70000002,<b>,pending,y\n", nightly, exitDone, ""},
		{"a stage of another capture", stages + "70000001,<a>,pending,y\n", nightly, exitRefused, unsure},
		{"an overlap with times", timed + timed, nightly + " --id=", exitDone, ""},
		{"one more in it", timed + timed + "70000001,<a>,paid,14:00:07\n", nightly + " --id=", exitRefused, unsure},
		{"an overlap without times", allPaid + allPaid, nightly + " --id=", exitRefused, unsure},
	})
}
