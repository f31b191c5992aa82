package report_test

import (
	"encoding/xml"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/tests/bench/contest"
	"github.com/claimonce/claimonce/tests/bench/crash"
	"github.com/claimonce/claimonce/tests/bench/report"
)

// copyPublishedPage copies the real page, so that the tests fail if it loses a block.
func copyPublishedPage(t *testing.T) (folder string) {
	t.Helper()
	folder = t.TempDir()
	page := read(t, "../../../docs", "benchmarks.md")
	if err := os.WriteFile(filepath.Join(folder, "benchmarks.md"), []byte(page), 0o600); err != nil {
		t.Fatal(err)
	}
	return folder
}

func read(t *testing.T, folder, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(folder, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func wantIn(t *testing.T, page string, texts ...string) {
	t.Helper()
	for _, want := range texts {
		if !strings.Contains(page, want) {
			t.Errorf("the page has no %q:\n%s", want, page)
		}
	}
}

// without cuts the named blocks out of a page.
func without(page string, blocks ...string) string {
	for _, name := range blocks {
		before, rest, _ := strings.Cut(page, "<!-- begin "+name+" -->")
		_, after, _ := strings.Cut(rest, "<!-- end "+name+" -->")
		page = before + after
	}
	return page
}

func costs(transport string) report.CostComparison {
	return report.CostComparison{Machine: "a machine", Rounds: 5, Figures: []contest.ContenderStats{
		{Contender: contest.Contender{Name: "hand-written loop", Transport: transport}, CPU: 200, Throughput: 10},
		{Contender: contest.Contender{Name: "claimonce", Transport: transport}, CPU: 300, Throughput: 5},
		{
			Contender: contest.Contender{Name: "a peer <&>", Transport: transport, Lacks: "nothing"},
			CPU:       50, CPUMin: 40, CPUMax: 60,
		},
	}}
}

func crashes() report.CrashComparison {
	return report.CrashComparison{
		{
			Contender: "careful", Provider: crash.HonorsKeys,
			Counts: crash.OutcomeCounts{crash.PaidOnce: {crash.NoFault: 9}},
		},
		{Contender: "careful", Provider: crash.Searchable, SearchFirst: true},
		{Contender: "careless", Provider: crash.NoKeysNoSearch, Counts: crash.OutcomeCounts{
			crash.PaidOnce:       {crash.NoFault: 9},
			crash.PaidTwice:      {crash.KilledAfterResponse: 1, crash.SentTwice: 2},
			crash.Lost:           {crash.KilledBeforeCall: 4},
			crash.NeedsAttention: {crash.KilledBeforeCall: 5},
			crash.DeadLetter:     {crash.KilledBeforeResponse: 6},
		}},
	}
}

func TestCostsGetATableAPlotAndRatios(t *testing.T) {
	t.Parallel()
	folder := copyPublishedPage(t)
	if err := costs(contest.SQS).UpdatePage(folder, contest.SQS); err != nil {
		t.Fatal(err)
	}
	wantIn(t, read(t, folder, "benchmarks.md"),
		"a machine", "(comparison-sqs.svg)", "| 50.0 (40.0 to 60.0) | 0.25 |", "| nothing |")
	wantIn(t, read(t, folder, "benchmarks.md"), "| hand-written loop | 1.50 | 0.50 |")
	for d := xml.NewDecoder(strings.NewReader(read(t, folder, "comparison-sqs.svg"))); ; {
		if _, err := d.Token(); errors.Is(err, io.EOF) {
			return
		} else if err != nil {
			t.Fatalf("the plot is no XML: %v", err)
		}
	}
}

func TestEachOutcomeOfACrashIsShownInItsColumn(t *testing.T) {
	t.Parallel()
	wantIn(t, crashes().String(),
		"| careful | all paid once | all paid once, with a hand-written search | – |",
		"| careless | – | – | **3 paid twice**, **4 lost**, 5 waiting for an operator, 6 dead letters |",
		"| paid once | paid twice | lost | waiting for an operator | dead letters |",
		"| careless | 9 | 3 | 4 | 5 | 6 | 9 killed before the call, 6 killed before the response, "+
			"1 killed after the response, 2 sent twice |")
}

func TestAPartRenewsOnlyItsOwnBlocks(t *testing.T) {
	t.Parallel()
	parts := []struct {
		blocks []string
		write  func(folder string) error
	}{
		{[]string{"crashes"}, crashes().UpdatePage},
		{[]string{"scaling"}, report.Scaling{Machine: "a machine"}.UpdatePage},
		{[]string{"postgres"}, func(folder string) error { return report.UpdatePostgres(folder, "tables\n") }},
		{[]string{"sqs", "ratios"}, func(folder string) error {
			return costs(contest.SQS).UpdatePage(folder, contest.SQS)
		}},
		{[]string{"kafka"}, func(folder string) error {
			return costs(contest.Kafka).UpdatePage(folder, contest.Kafka)
		}},
		{[]string{"kafka-with-dynamodb"}, func(folder string) error {
			return costs(contest.KafkaDynamoDB).UpdatePage(folder, contest.KafkaDynamoDB)
		}},
	}
	for _, part := range parts {
		folder := copyPublishedPage(t)
		before := read(t, folder, "benchmarks.md")
		if err := part.write(folder); err != nil {
			t.Fatal(err)
		}
		after := read(t, folder, "benchmarks.md")
		if after == before || without(after, part.blocks...) != without(before, part.blocks...) {
			t.Errorf("got this page, want changes in %q and nowhere else:\n%s", part.blocks, after)
		}
	}
}

func TestAPageWithoutTheBlockStaysAsItIs(t *testing.T) {
	t.Parallel()
	folder := t.TempDir()
	const page = "<!-- begin crashes -->\nA text that lacks the block's end.\n"
	if err := os.WriteFile(filepath.Join(folder, "benchmarks.md"), []byte(page), 0o600); err != nil {
		t.Fatal(err)
	}
	err := crashes().UpdatePage(folder)
	if got := read(t, folder, "benchmarks.md"); err == nil || got != page {
		t.Errorf("got %v and %q, want an error and the old page", err, got)
	}
}
