//go:build proof

package flow_test

import (
	"fmt"
	"log/slog"
	"os"
	"runtime/debug"
	"slices"
	"strconv"
	"sync"
	"testing"
)

// table collects the rows of all tests.
var table struct {
	sync.Mutex

	rows []string
}

func TestMain(m *testing.M) {
	debug.SetGCPercent(400)
	slog.SetDefault(slog.New(slog.DiscardHandler))
	code := m.Run()
	slices.Sort(table.rows)
	fmt.Fprintln(os.Stdout, "\n| figure | measured | target |\n|---|--:|--:|")
	for _, row := range table.rows {
		fmt.Fprintln(os.Stdout, row)
	}
	os.Exit(code)
}

func (w *world) atMost(figure string, got, target float64) {
	w.t.Helper()
	w.report(figure, got, fmt.Sprintf("≤ %v", target), got <= target)
}

func (w *world) atLeast(figure string, got, target float64) {
	w.t.Helper()
	w.report(figure, got, fmt.Sprintf("≥ %v", target), got >= target)
}

// note adds a figure that has no target, such as the price of a promise.
func (w *world) note(figure string, got float64) {
	w.t.Helper()
	w.report(figure, got, "", true)
}

func (w *world) report(figure string, got float64, target string, met bool) {
	w.t.Helper()
	figure = w.title + figure
	w.t.Logf("%s: %s", figure, rounded(got))
	if !met {
		w.t.Errorf("%s: got %.4g, want %s", figure, got, target)
		target += " **missed**"
	}
	table.Lock()
	defer table.Unlock()
	table.rows = append(table.rows, fmt.Sprintf("| %s | %s | %s |", figure, rounded(got), target))
}

// rounded keeps three digits, and all that stand before the point.
func rounded(x float64) string {
	if x >= 100 {
		return strconv.FormatFloat(x, 'f', 0, 64)
	}
	return strconv.FormatFloat(x, 'g', 3, 64)
}
