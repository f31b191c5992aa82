package csvcell_test

import (
	"testing"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/csvcell"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

func TestSpreadsheetFormulasAreEscaped(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"=1+1": "'=1+1", "+A1": "'+A1", "-2+3": "'-2+3", "@SUM(A1)": "'@SUM(A1)", "＝1": "'＝1",
		"\t=1": "' =1", "\r\n=1": "'  =1", "-1\n=1": "'-1 =1", `a;=1;"@b`: `a;'=1;'"@b`, "a\x1b[0m": "a?[0m",
		"-12.50": "-12.50", "-1.200,50": "-1.200,50", "order-17": "order-17", "a=b": "a=b", "": "",
	} {
		basetest.WantEqual(t, text, csvcell.EscapeFormula(text), want)
	}
}
