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
		`"=""70000001"""`: "70000001", "`": "", "cmVfMQ==": "cmVfMQ==",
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
