package root_test

import (
	"strings"
	"testing"
)

func TestCompareReadsTheSignOfAnAmount(t *testing.T) {
	const (
		debits = "id,reference,amount\n70000001,<a>,1.50DR\n70000002,<b>,2.50DR\n70000003,<c>,3.50DR\n"
		back   = debits + "9,<a>,1.50CR\n"
		flags  = twoDays + " --paid amount=DR"
	)
	checkStatements(t, []statementCase{
		{"debits", debits, flags, exitOK, ""},
		{"a credit", back, flags + " --returned amount=CR", exitDiscrepancies, "returned "},
		{"neither is positive", back, twoDays + " --paid amount=positive", exitRejected, `"amount=cr" (line 5`},
		{"an unknown mark", debits + "9,<a>,▲150\n", flags, exitRejected, `"amount=▲" (line 5`},
	})
}

func TestCompareNeedsNoFlagForAmountsWithOneSign(t *testing.T) {
	const (
		header   = "id,reference,amount,status\n"
		positive = header + "70000001,<a>,1.50,paid\n70000002,<b>,2.50,paid\n70000003,<c>,3.50,paid\n"
		back     = "9,<a>,-1.50,paid\n"
		signs    = " --paid amount=positive --returned amount=negative"
	)
	checkStatements(t, []statementCase{
		{"positive", positive, nightly, exitOK, "No discrepancies."},
		{"negative", strings.ReplaceAll(positive, ">,", ">,-"), restored, exitOK, "a\nb\nc\n"},
		{"a second payment", positive + "9,<a>,1.50,paid\n", nightly, exitDiscrepancies, "duplicate "},
		{"a decline", positive + "9,<a>,1.50,declined\n", nightly, exitDiscrepancies, "returned "},
		{"an ignored fee", positive + "9,<a>,-1,fee\n", nightly + " --ignore status=fee", exitOK, ""},
		{"an ignored zero", positive + "9,,0.00,paid\n", nightly + " --ignore amount=0.00", exitOK, ""},
		{"a payment of zero", positive + "9,<a>,0.00,paid\n", nightly, exitRejected, "amount=0.00"},
		{"both signs", positive + back, nightly, exitRejected, `"amount=positive" (line 2 of -), "amount=negative"`},
		{"both signs, classified", positive + back, nightly + signs, exitDiscrepancies, "returned "},
		{"an unclear sign", positive + "9,,▲1.50,paid\n", restored, exitRejected, "amount=positive"},
		{
			"only a wildcard", strings.Replace(positive, "status", "note", 1), twoDays + " --paid note=*", exitRejected,
			"amount=positive",
		},
		{
			"refunded amounts", strings.Replace(positive, "amount", "amount refunded", 1), nightly, exitRejected,
			"amount refunded=positive",
		},
	})
}

func TestCompareChecksSignsAcrossFiles(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		rows := "reference,id,amount,status\n" + h.refund("a", "re_1", nil)
		line := "compare -o refund --step refund --paid status=booked " +
			h.file("monday.csv", rows+",re_1,-5,booked\n") + " " + h.file("tuesday.csv", rows+",re_2,5,booked\n")
		for _, flags := range []string{"", " --keys " + h.file("keys.txt", "a\n")} {
			wantTexts(t, h.exec(line+flags, exitRejected), "amount=negative", "amount=positive")
		}
	})
}

func TestCompareMatchesAccentsInEitherUnicodeForm(t *testing.T) {
	const composed, decomposed = "Rückgabe", "Ru\u0308ckgabe"
	const flags = nightly + " --paid note=* --returned note="
	checkStatements(t, []statementCase{
		{"in the file", allPaid + "9,<a>,paid," + decomposed + "\n", flags + composed, exitDiscrepancies, "returned "},
		{"in the flag", allPaid + "9,<a>,paid," + composed + "\n", flags + decomposed, exitDiscrepancies, "returned "},
		{"in two flags", allPaid, flags + "ΑΚΥΡΟΣ --paid note=άκυρος", exitUsage, "in both"},
	})
}

func TestCompareDoesNotAdviseAddingAHeaderToAnotherFormat(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.input = ":20:STARTUMS\n:25:1/2\n:61:260601D12,50NTRFNONREF\n"
		if out := h.exec("compare -o refund -", exitFailed); !strings.Contains(out, "as CSV") ||
			strings.Contains(out, "header") {
			t.Errorf("got %s, want only a request for CSV", out)
		}
	})
}
