package compare

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"
)

func TestStatementIsReadUpToItsLineLimitAndRefusedBeyondIt(t *testing.T) {
	t.Parallel()
	read := func(r io.Reader) ([]StatementLine, error) {
		s, err := newStatementReader("bank.csv", StatementColumns{ID: "id"})
		if err != nil {
			t.Fatal(err)
		}
		s.maxLines = 3
		return s.read(r)
	}
	if lines, err := read(strings.NewReader("id\n1\n2\n3\n")); err != nil || len(lines) != 3 {
		t.Errorf("got %v and %v, want three lines", lines, err)
	}
	long := strings.NewReader("id\n" + strings.Repeat("1\n", 100_000))
	_, err := read(io.MultiReader(long, iotest.ErrReader(io.ErrClosedPipe)))
	if want := "more than the limit of 3 lines"; !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("got %v, want %q before the end of the file", err, want)
	}
}
