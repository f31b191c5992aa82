package termtext

import (
	"strings"
	"testing"
)

func TestLongTableIsNotHeldInMemory(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	PrintColumns(&out, func(line func(...string)) {
		for range maxAlignedRows + 1 {
			line("duplicate", "order-1")
		}
		if got := strings.Count(out.String(), "\n"); got != maxAlignedRows {
			t.Errorf("got %d rows before the table ended, want %d", got, maxAlignedRows)
		}
	})
	if got, want := out.String(), strings.Repeat("duplicate  order-1\n", maxAlignedRows+1); got != want {
		t.Errorf("got %d bytes, want the %d bytes of all rows", len(got), len(want))
	}
}
