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

	"github.com/claimonce/claimonce/proof/bench/contest"
	"github.com/claimonce/claimonce/proof/bench/report"
)

func TestPageAndPlot(t *testing.T) {
	t.Parallel()
	folder := t.TempDir()
	p := report.Page{Machine: "a machine", Rounds: 5, Figures: []contest.Figures{
		{Contender: contest.Contender{Name: "loop by hand", Transport: "SQS"}, CPU: 200, CPUMin: 190, CPUMax: 210},
		{
			Contender: contest.Contender{Name: "claimonce <&>", Transport: "SQS", Lacks: "nothing"},
			CPU:       50, CPUMin: 40, CPUMax: 60,
		},
	}}
	if err := p.Write(folder); err != nil {
		t.Fatal(err)
	}
	page, err := os.ReadFile(filepath.Join(folder, "comparison.md"))
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"a machine", "(comparison-sqs.svg)", "| 50.0 (40.0 to 60.0) | 0.25 |", "| nothing |",
	} {
		if !strings.Contains(string(page), want) {
			t.Errorf("the page has no %q:\n%s", want, page)
		}
	}
	plot, err := os.ReadFile(filepath.Join(folder, "comparison-sqs.svg"))
	if err != nil {
		t.Fatal(err)
	}
	for d := xml.NewDecoder(bytes.NewReader(plot)); ; {
		if _, err := d.Token(); errors.Is(err, io.EOF) {
			return
		} else if err != nil {
			t.Fatalf("the plot is no XML: %v", err)
		}
	}
}
