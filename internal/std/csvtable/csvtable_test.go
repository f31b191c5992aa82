package csvtable_test

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/claimonce/claimonce/internal/std/csvtable"
)

func read(r io.Reader) (string, error) {
	var rows []string
	err := csvtable.Read(r, []string{"ref", "id"}, func(number int, cells []string) error {
		rows = append(rows, fmt.Sprintf("%d:%s/%s", number, cells[0], cells[1]))
		return nil
	})
	return strings.Join(rows, " "), err
}

func TestReadAcceptsBankAndSpreadsheetFormats(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ text, want string }{
		"commas":                     {"ref,id\na,1\nb,2", "2:a/1 3:b/2"},
		"only a header":              {"ref,id", ""},
		"a BOM before quotes":        {"\uFEFF\"ID\",\"Ref\"\r\n\"1\",\"a\"\r\n", "2:a/1"},
		"semicolons, decimal commas": {"amount;ref;id\n12,50;a;1\n", "2:a/1"},
		"tabs and an empty cell":     {"note\tref\tid\n\t\t1\n", "2:/1"},
		"spaces":                     {"ref , id\n a , \"1\"\n", "2:a/1"},
		"a line break in a cell":     {"note,ref,id\n\"x,\n\"\"y\"\"\",a,1\nz,b,2\n", "2:a/1 4:b/2"},
		"a title":                    {"sep=;\nAccount 7\" wide\n\nref;id\na;1\n", "5:a/1"},
		"empty rows":                 {"ref;id\n\n;\na;1\n", "4:a/1"},
		"Latin-1":                    {"name,ref,id\nM\xfcller,a,1\n", "2:a/1"},
		"an appended export":         {"ref,id\na,1\n\uFEFFid,fee,ref\n2,0,b\n", "2:a/1 4:b/2"},
		"a quoted appended export":   {"ref,id\na,1\n\uFEFF\"id\",\"ref\"\n\"2\",\"b\"\n", "2:a/1 4:b/2"},
		"formulas":                   {"=\"ref\",id\n=\"a,b\", =\"007\"\n=\"\",=1\n", "2:a,b/007 3:/=1"},
		"formulas between tabs":      {"ref\tid\n=\"a\"\t=\"1\"", "2:a/1"},
		"an equals sign in quotes":   {"ref,id\n\"a,=\",\"\"\",=\"\"1\"\n", `2:a,=/",="1`},
		"Python on Windows":          {"\"ref\",\"id\"\r\r\n\"a\",\"1\"\r\r\n", "2:a/1"},
		"Excel for Macintosh":        {"ref,id,amount\ra,1,2\rb,2,3", "2:a/1 3:b/2"},
		"CR endings with a final LF": {"ref,id,amount\ra,1,2\rb,2,3\n", "2:a/1 3:b/2"},
	} {
		if got, err := read(strings.NewReader(c.text)); err != nil || got != c.want {
			t.Errorf("%s: got %q and %v, want %q", name, got, err, c.want)
		}
	}
}

func TestReadRejectsMalformedInput(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"":                              "no header",
		"reference,id\na,1\n":           `the first line is "reference,id"`,
		"r\x00e\x00f\x00":               "UTF-16",
		"\xff\xfer\x00e\x00f":           "UTF-16",
		"ref,id,ID\na,1,2\n":            `line 1: two columns have the name "id"`,
		"title\nref,id\na,1,50\nb\nc,3": "3: the row has 3 cells, but the header has 2\n  line 4: the row has 1",
		"title\nref,id\n\"a,1\nb,2\n":   "line 3: extraneous or missing \"",
		"ref,id\n=\"a\"&\"b\",1\n":      "line 2: extraneous or missing \"",
		"ref,id\na=\"b\",1\n":           "line 2: bare \"",

		"ref,id\n" + strings.Repeat("a\n", 25): "25 in all",

		"ref,note,id\na,\"5 inch,1\nb,disk 3\",2\n": "line 2: a stray quote",
	} {
		if _, err := read(strings.NewReader(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}

func TestReaderErrorIsNotTreatedAsEOF(t *testing.T) {
	t.Parallel()
	for _, rows := range []int{1, 100_000} {
		text := strings.NewReader("ref,id\n" + strings.Repeat("a,1\n", rows))
		if _, err := read(io.MultiReader(text, iotest.ErrReader(io.ErrClosedPipe))); !errors.Is(err, io.ErrClosedPipe) {
			t.Errorf("after %d rows: got %v, want the reader's error", rows, err)
		}
	}
}

func TestColumnNamesMatchInAnyCase(t *testing.T) {
	t.Parallel()
	for _, names := range [][]string{
		{"ΤΥΠΟΣ", "τυπος", "Τύπος"},
		{"İşlem Tutarı", "İŞLEM TUTARI", "işlem tutarı", "i\u0307şlem tutari"},
		{"Größe", "GRÖSSE", "GRÖẞE"},
		{"End to end", "END\u00a0TO  END", "\u200eEnd to end "},
	} {
		for _, written := range names {
			for _, asked := range names {
				var got string
				err := csvtable.ReadWithTitlesAndFooters(strings.NewReader(written+",x\n1,2\n"), []string{asked},
					func(_ int, header, _ []string) error {
						got = header[0]
						return nil
					})
				if want := csvtable.Fold(asked); err != nil || got != want {
					t.Errorf("%q as %q: got %q and %v, want %q", written, asked, got, err, want)
				}
			}
		}
	}
}

func TestFoldKeepsDifferentWordsApart(t *testing.T) {
	t.Parallel()
	for a, b := range map[string]string{"payé": "paye", "a b": "ab", "\xca\xd5\xc8\xeb": "\xcd\xcb\xbf\xee"} {
		if csvtable.Fold(a) == csvtable.Fold(b) {
			t.Errorf("got %q for both %q and %q, want them to differ", csvtable.Fold(a), a, b)
		}
	}
}

func TestUnclosedQuoteIsRefusedWithoutReadingTheWholeFile(t *testing.T) {
	t.Parallel()
	rows := strings.Repeat(strings.Repeat("a", 1021)+",1\n", 1100)
	if _, err := read(strings.NewReader("ref,id\n\"a\",1\n" + rows)); err != nil {
		t.Errorf("with a closing quote: got %v, want no error", err)
	}
	_, err := read(io.MultiReader(strings.NewReader("title\nref,id\n\"a,1\n"+rows), iotest.ErrReader(io.ErrClosedPipe)))
	if want := "line 3: a quoted cell is longer than the limit of 1 MiB"; !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}
