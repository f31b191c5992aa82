package compare_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/ops/compare"
)

func TestReadStatementRemovesSpreadsheetMarksFromIDs(t *testing.T) {
	t.Parallel()
	for cell, want := range map[string]string{
		"`70000001": "70000001", "'70000001": "70000001", "'70000001'": "70000001", "\t70000001": "70000001",
		`"=""70000001"""`: "70000001", `="70000001"`: "70000001", "`": "", "cmVfMQ==": "cmVfMQ==", "７０": "70",
	} {
		text := strings.NewReader("id,note\n" + cell + ",refund\n")
		lines, err := compare.ReadStatement("bank.csv", text, compare.StatementColumns{ID: "id"})
		if err != nil || len(lines) != 1 || lines[0].ID != want {
			t.Errorf("%q: got %+v and %v, want the id %q", cell, lines, err, want)
		}
	}
}

func TestReadStatementRemovesSpreadsheetMarksFromStatuses(t *testing.T) {
	t.Parallel()
	for _, declined := range []string{"type=CLOSED", "type=`CLOSED"} {
		lines, err := compare.ReadStatement("bank.csv", strings.NewReader("id,type\n`1,`CLOSED\n"),
			compare.StatementColumns{
				ID:       "id",
				Statuses: map[string]compare.LineStatus{"type=*": compare.LinePaid, declined: compare.LineDeclined},
			})
		if err != nil || len(lines) != 1 || lines[0].Status != compare.LineDeclined {
			t.Errorf("%s: got %+v and %v, want one declined line", declined, lines, err)
		}
	}
}

func TestReadStatementAsksForUTF8IfTheEncodingPreventsAMatch(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, text, returned string
		wantErr              bool
	}{
		{"a column in GBK", "id,type,\xd7\xb4\xcc\xac\n1,a,back\n", "状态=back", true},
		{"a status in Latin-1", "id,type\n1,R\xfcckgabe\n", "type=Rückgabe", true},
		{"a status in UTF-8", "id,type\n1,Rückgabe\n", "type=Rückgabe", false},
		{"Latin-1 that need not match", "id,type,Empf\xe4nger\n1,\xdcbertrag,M\xfcller\n", "type=back", false},
	} {
		_, err := compare.ReadStatement("bank.csv", strings.NewReader(c.text), compare.StatementColumns{
			ID: "id", Statuses: map[string]compare.LineStatus{
				"type=*": compare.LinePaid, c.returned: compare.LineReturned,
			},
		})
		if (err != nil) != c.wantErr || strings.Contains(fmt.Sprint(err), "UTF-8") != c.wantErr {
			t.Errorf("%s: got %v, want an error that mentions UTF-8: %t", c.name, err, c.wantErr)
		}
	}
}

func TestReadStatementMatchesNamesAndValuesInAnyCase(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ text, id, column, value string }{
		{"ΚΩΔΙΚΟΣ;ΤΥΠΟΣ\n7;ΑΠΟΡΡΙΨΗ\n", "κωδικος", "τυπος", "ΑΠΟΡΡΙΨΗ"},
		{"ΚΩΔΙΚΟΣ;ΤΥΠΟΣ\n7;ΑΚΥΡΟΣ\n", "Κωδικός", "Τύπος", "άκυρος"},
		{"İşlem No;Açıklama\n7;BAŞARISIZ\n", "İşlem No", "AÇIKLAMA", "başarısız"},
		{"id;type\n7;not\u00a0sent\n", " ID", "type ", " not sent"},
	} {
		lines, err := compare.ReadStatement("bank.csv", strings.NewReader(c.text), compare.StatementColumns{
			ID: c.id, Statuses: map[string]compare.LineStatus{
				c.column + "=*": compare.LinePaid, c.column + "=" + c.value: compare.LineDeclined,
			},
		})
		if err != nil || len(lines) != 1 || lines[0].ID != "7" || lines[0].Status != compare.LineDeclined {
			t.Errorf("%q: got %+v and %v, want one declined line with the id 7", c.text, lines, err)
		}
	}
}

func TestReadStatementAsksForCSVInsteadOfAnotherFormat(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"<?xml version=\"1.0\"?>\n<Document>\n<BkToCstmrStmt>\n":     "camt.053",
		"\uFEFF\r\n<Document>" + strings.Repeat("<Ntry/>", 20_000):   "camt.053",
		":20:STARTUMS\r\n:25:1/2\r\n:61:260601D12,50NTRFNONREF\r\n":  "MT940",
		"{1:F01BANKDEFFAXXX0000000000}{2:I940X}{4:\n:20:1\n:25:2\n":  "MT940",
		"ABNANL2A\n940\nABNANL2A\n:20:ABN AMRO BANK NV\n:25:12345\n": "MT940",
		"OFXHEADER:100\nDATA:OFXSGML\n":                              "OFX",
		"01,BANK,ACME,260601,0200,1,,,2/\n02,ACME,BANK,1,260601/\n":  "BAI2",
		"[\n  {\"id\": 1}\n]\n":                                      "JSON",
		"%PDF-1.7\n":                                                 "PDF",
		"PK\x03\x04\x14\x00":                                         "Excel",
	} {
		_, err := compare.ReadStatement("bank", strings.NewReader(text), compare.StatementColumns{ID: "id"})
		if got := fmt.Sprint(err); !strings.Contains(got, want) || !strings.Contains(got, "as CSV") {
			t.Errorf("%.40q: got %.300v, want an error that names %s and asks for CSV", text, err, want)
		}
	}
	const titled = "<Account 7>\nid,note\n1,a\n"
	if _, err := compare.ReadStatement("b", strings.NewReader(titled), compare.StatementColumns{ID: "id"}); err != nil {
		t.Errorf("a title that resembles XML: got %v, want no error", err)
	}
}

func TestWildcardDoesNotCoverARespellingOfAFailure(t *testing.T) {
	t.Parallel()
	statuses := map[string]compare.LineStatus{
		"betrag=*": compare.LinePaid, "betrag=Rückgabe": compare.LineReturned, "betrag=退款": compare.LineReturned,
		"betrag=R1": compare.LineDeclined,
	}
	for cell, want := range map[string]bool{
		"Rückgabe.": false, "RUCKGABE": false, "Ru\u0308ckgabe": false, "R?ckgabe": false, "R\uFFFDckgabe": false,
		"RÃ¼ckgabe": false, "Rück-gabe": false, "Ｒüｃｋｇａｂｅ": false, "退款。": false,
		"Übertrag": true, "Rücklage": true, "支出": true, "R2": true, "": true,
	} {
		if got := statusOfCell(cell, statuses) == compare.LinePaid; got != want {
			t.Errorf("%q is paid: got %t, want %t", cell, got, want)
		}
	}
}
