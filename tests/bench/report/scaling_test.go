package report_test

import (
	"bytes"
	"encoding/xml"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/tests/bench/contest"
	"github.com/claimonce/claimonce/tests/bench/report"
)

func TestScalingHasATableOfEachSeriesAndAPlotOfSome(t *testing.T) {
	t.Parallel()
	folder := copyPublishedPage(t)
	points := func(throughputs ...float64) (out []report.ScalingPoint) {
		for i, v := range throughputs {
			out = append(out, report.ScalingPoint{X: 1 << i, Figures: []contest.ContenderStats{
				{
					Contender: contest.Contender{Name: "claimonce"}, Throughput: v, CPU: 500,
					Calls: map[string]float64{"PutItem": 2, "DeleteMessageBatch": 0.1},
				},
			}})
		}
		return out
	}
	s := report.Scaling{Machine: "a machine", Rounds: 3, Messages: 2000, Series: []report.ScalingSeries{
		{Title: "drawn", Of: "handlers", Plot: true, Points: points(100, 200, 400)},
		{Title: "one alone", Of: "handlers", Plot: true, Points: points(100)},
		{Title: "not drawn", Of: "existing records", Points: points(300)},
	}}
	if err := s.UpdatePage(folder); err != nil {
		t.Fatal(err)
	}
	page, err := os.ReadFile(filepath.Join(folder, "benchmarks.md"))
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"a machine", "(scaling.svg)", "### not drawn", "| 4 | claimonce | 400 | 500 | 2.00 |",
	} {
		if !strings.Contains(string(page), want) {
			t.Errorf("the page has no %q:\n%s", want, page)
		}
	}
	plot, err := os.ReadFile(filepath.Join(folder, "scaling.svg"))
	if err != nil {
		t.Fatal(err)
	}
	if bytes.Contains(plot, []byte("not drawn")) || bytes.Contains(plot, []byte("NaN")) ||
		!bytes.Contains(plot, []byte("one alone")) {
		t.Errorf("the plot has not what it is to show:\n%s", plot)
	}
	for d := xml.NewDecoder(bytes.NewReader(plot)); ; {
		if _, err := d.Token(); errors.Is(err, io.EOF) {
			return
		} else if err != nil {
			t.Fatalf("the plot is no XML: %v", err)
		}
	}
}

func TestTenantsRenewOnlyTheirBlock(t *testing.T) {
	t.Parallel()
	folder := copyPublishedPage(t)
	before := read(t, folder, "benchmarks.md")
	tenants := report.TenantScaling{One: contest.ContenderStats{CPU: 40}, Many: contest.ContenderStats{CPU: 60}}
	if err := tenants.UpdatePage(folder); err != nil {
		t.Fatal(err)
	}
	after := read(t, folder, "benchmarks.md")
	wantIn(t, after, "| 60 (0 to 0) | 1.50 |")
	if without(after, "tenants") != without(before, "tenants") {
		t.Errorf("got this page, want changes only in its block of tenants:\n%s", after)
	}
}
