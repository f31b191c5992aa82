package workerdemo

import (
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/claimonce/claimonce/queue/deadletter"
)

// messageTotals counts the input messages by final outcome. The other fields add up to input.
type messageTotals struct {
	input       int
	paid        int
	duplicates  int
	deadLetters map[string]int // keyed by the result of explainDeadLetter
	unfinished  int            // 0 unless the run was interrupted
}

// print writes the totals as a sum that the reader can check.
func (m messageTotals) print(w io.Writer) {
	row := func(sign string, n int, label string) { fmt.Fprintf(w, "  %s %4d  %s\n", sign, n, label) }
	row(" ", m.paid, "paid")
	row("+", m.duplicates, "skipped as duplicates")
	for _, explanation := range slices.Sorted(maps.Keys(m.deadLetters)) {
		row("+", m.deadLetters[explanation], "dead-lettered: "+explanation)
	}
	if m.unfinished > 0 {
		row("+", m.unfinished, "unfinished: the run was interrupted")
	}
	row("=", m.input, "requests")
	if len(m.deadLetters) > 0 {
		fmt.Fprintln(w, "Dead letters are not lost: they wait in the dead-letter queue, each with its reason.")
	}
}

// explainDeadLetter describes what a dead-letter reason means in this demo. Unrecognized reasons are returned as is.
func explainDeadLetter(reason string) string {
	switch reason {
	case deadletter.Failed:
		return "declined by the bank (duplicates included)"
	case deadletter.Exhausted:
		return "the bank was unreachable on every attempt"
	case deadletter.KeyReuse:
		return "key reused for a different refund"
	case deadletter.MissingKey, deadletter.MalformedKey, deadletter.MissingTenant, deadletter.MalformedBody:
		return "invalid key, tenant or JSON"
	}
	return reason
}
