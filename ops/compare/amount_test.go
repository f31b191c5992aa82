package compare_test

import (
	"strings"
	"testing"

	"github.com/claimonce/claimonce/ops/compare"
)

// statusOfCell returns the status of a line whose column Betrag holds cell.
func statusOfCell(cell string, statuses map[string]compare.LineStatus) compare.LineStatus {
	text := strings.NewReader("id;Betrag\n1;" + cell + "\n")
	columns := compare.StatementColumns{ID: "id", Statuses: statuses}
	return must(compare.ReadStatement("bank.csv", text, columns))[0].Status
}

func TestAmountMatchesOnlyItsOwnSign(t *testing.T) {
	t.Parallel()
	amounts := map[string][]string{
		"positive": {
			"12", "+12.50", "1.234,50", "1 234,50", "1\u202f234,50", "1'234.50", ".50", "€12.50", "12.50 EUR", "USD12",
			"R$ 12,50", "12,50 kr.", "12,50 zł", "Rs.12", "1,250円",
		},
		"negative": {
			"-12.50", "12.50-", "−12.50", "–12.50", "－12.50", "‐12.50", "(12.50)", "（12.50）", "<12.50>", "-$12.50",
			"$-12.50", "($12.50)", "EUR -12,50", "- 12,50 kr", "\u200e-12.50",
		},
		"dr":   {"12.50 DR", "12.50DR", "12DR", "DR 12.50", "12.50 Dr.", "$12.50dr", "EUR 12.50 DR", "DR$12.50"},
		"cr":   {"12.50 CR", "12.50CR", "CR12.50"},
		"(cr)": {"12.50 (CR)"},
		"s":    {"12,50 S"},
		"-h":   {"12,50-H"},
		"dbit": {"12.50 DBIT"},
		"▲":    {"▲12.50", "▲1,250円"},
		".-":   {"12.-"},
		"none": {"", "0.00", "-0,00", "2026-06-01", "1.25E+01", "12.50 / 3"},
	}
	for sign, cells := range amounts {
		for _, cell := range cells {
			for listed := range amounts {
				status := statusOfCell(cell, map[string]compare.LineStatus{"betrag=" + listed: compare.LinePaid})
				if got, want := status == compare.LinePaid, listed == sign && sign != "none"; got != want {
					t.Errorf("%q matches %s: got %t, want %t", cell, listed, got, want)
				}
			}
		}
	}
}

func TestWildcardDoesNotCoverAnUnclearSign(t *testing.T) {
	t.Parallel()
	statuses := map[string]compare.LineStatus{"betrag=*": compare.LinePaid, "betrag=negative": compare.LineReturned}
	for cell, want := range map[string]bool{"12.50": true, "0.00": true, "▲12.50": false, "12.50DR": false} {
		if got := statusOfCell(cell, statuses) == compare.LinePaid; got != want {
			t.Errorf("%q is paid: got %t, want %t", cell, got, want)
		}
	}
}

func TestStatusCodeIsNotReadAsAnAmountWithASign(t *testing.T) {
	t.Parallel()
	if statusOfCell("P2", map[string]compare.LineStatus{"betrag=P": compare.LinePaid}) == compare.LinePaid {
		t.Error("got a paid line, want P not to match P2")
	}
}
