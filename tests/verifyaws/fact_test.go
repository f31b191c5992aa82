package main

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"strings"
	"testing"
)

func TestVerdictForClassifiesCheckResults(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name   string
		err    error
		listed bool
		want   verdictKind
		says   string
		fine   bool
	}{
		{"holds", nil, false, holds, "", true},
		{"contradicted", factDisprovedf("two won"), false, fails, "two won", false},
		{"an error", errors.New("no route"), false, broken, "no route", false},
		{"known", factDisprovedf("two won"), true, known, "two won", true},
		{"known error", errors.New("no such call"), true, known, "no such call", true},
		{"holds although listed", nil, true, unexpected, "remove it from", false},
		{"skipped", &skipError{"not here"}, false, unchecked, "not here", true},
		{"skipped and listed", &skipError{"not here"}, true, unchecked, "not here", true},
		{"contradicted in a joined error", errors.Join(errors.New("x"), factDisprovedf("y")), false, fails, "y", false},
	} {
		v := verdictFor(awsFact{id: "A1"}, c.err, "its reason", c.listed)
		if v.kind != c.want || !strings.Contains(v.evidence, c.says) {
			t.Errorf("%s: got %v, %q; want %v with %q", c.name, v.kind, v.evidence, c.want, c.says)
		}
		if c.want == known && !strings.Contains(v.evidence, "its reason") {
			t.Errorf("%s: got %q, want it to include the listed reason", c.name, v.evidence)
		}
		if got := allVerdictsAcceptable([]factVerdict{{kind: holds}, v}); got != c.fine {
			t.Errorf("%s: acceptable is %v, want %v", c.name, got, c.fine)
		}
	}
}

func TestIntermittentKnownDifferenceMayPass(t *testing.T) {
	t.Parallel()
	for err, want := range map[error]verdictKind{nil: holds, factDisprovedf("two won"): known} {
		if v := verdictFor(awsFact{id: "A1"}, err, "sometimes two claims win", true); v.kind != want {
			t.Errorf("after %v: got %v, want %v", err, v.kind, want)
		}
	}
}

func TestReportHasOneLinePerFactAndSummary(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	printReport(&out, []factVerdict{
		{fact: awsFact{id: "A1", name: "one"}, kind: holds},
		{fact: awsFact{id: "A2", name: "two"}, kind: fails, evidence: "a\nb"},
		{fact: awsFact{id: "A3"}, kind: unchecked, evidence: "it takes days"},
		{fact: awsFact{id: "A4", name: "four"}, kind: known, evidence: "so it is"},
		{fact: awsFact{id: "A5", name: "five"}, kind: unexpected},
		{fact: awsFact{id: "A6", name: "six"}, kind: broken, evidence: "down"},
	})
	lines := strings.Split(strings.TrimSpace(out.String()), "\n")
	want := []string{
		"A1    holds: one", "A2    DOES NOT HOLD: two: a b",
		"A3    not checked: it takes days", "A4    known difference: four: so it is",
		"A5    HOLDS, BUT IS LISTED AS A DIFFERENCE: five", "A6    NO RESULT: six: down",
		"6 facts: 1 hold, 1 do not hold, 1 gave no result, 1 not checked, 1 known differences, " +
			"1 hold although listed as differences",
	}
	for i := range want {
		if i >= len(lines) || lines[i] != want[i] {
			t.Fatalf("got\n%s\nwant\n%s", out.String(), strings.Join(want, "\n"))
		}
	}
}

func TestWantErrorCodeReportsActualResult(t *testing.T) {
	t.Parallel()
	if err := wantErrorCode("it", nil, "A", "B"); err == nil || !strings.Contains(err.Error(), "accepted") {
		t.Errorf("got %v, want an error saying that the call was accepted", err)
	}
	if err := wantErrorCode("it", context.Canceled, "A"); !errors.Is(err, context.Canceled) {
		t.Errorf("an error without a code: got %v, want the error itself", err)
	}
}

func TestKnownDifferencesAreParsed(t *testing.T) {
	t.Parallel()
	list, err := parseKnownFailures(strings.NewReader("# a comment\n\nA1 several claims win\n  A2\tit changes all \n"),
		allFacts())
	if err != nil || len(list) != 2 || list["A1"] != "several claims win" || list["A2"] != "it changes all" {
		t.Errorf("got %v, %v; want A1 and A2 with their reasons", list, err)
	}
}

func TestInvalidKnownDifferencesAreRejected(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"A9999 no such fact":       `there is no fact "A9999"`,
		"A20 cannot be seen":       "A20 is not checked",
		"A1":                       "A1 has no reason",
		"A1 once\nA1 and again":    "A1 is listed twice",
		"A9999 x\nA1\nA20 not now": "line 3",
	} {
		if _, err := parseKnownFailures(strings.NewReader(text), allFacts()); err == nil ||
			!strings.Contains(err.Error(), want) {
			t.Errorf("parseKnownFailures(%q): got %v, want an error with %q", text, err, want)
		}
	}
}

func TestCheckedInKnownDifferencesAreValid(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("known/*.txt")
	if err != nil || len(files) < 2 {
		t.Fatalf("got %v, %v; want at least the lists for ministack and moto", files, err)
	}
	for _, file := range files {
		if list, err := loadKnownFailures(file); err != nil || len(list) == 0 {
			t.Errorf("%s: %d facts, %v", file, len(list), err)
		}
	}
	if _, err := loadKnownFailures(filepath.Join(t.TempDir(), "none")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("missing file: got %v, want fs.ErrNotExist", err)
	}
	if list, err := loadKnownFailures(""); err != nil || len(list) != 0 {
		t.Errorf("empty path: got %v, %v; want an empty list", list, err)
	}
}
