package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"
)

// An awsFact is an AWS behavior that this module relies on. tests/verifyaws/README.md describes it under the same id.
type awsFact struct {
	id            string
	name          string // name of the check
	check         checkFunc
	noCheckReason string // why the fact has no check
	table         bool   // whether the check uses the run's table
	critical      bool   // whether claimonce could pay twice or lose work if the fact is false
}

// A checkFunc returns nil if the fact holds, a [factDisprovedError] if it does not, and a [skipError] if the fact
// cannot be checked on this server. Any other error means that the check was inconclusive.
type checkFunc func(context.Context, *awsEnv) error

// A factDisprovedError is the evidence that a fact does not hold.
type factDisprovedError struct{ text string }

// Error implements error.
func (e *factDisprovedError) Error() string { return e.text }

// factDisprovedf returns an error describing the observed behavior that contradicts a fact.
func factDisprovedf(format string, args ...any) error {
	return &factDisprovedError{fmt.Sprintf(format, args...)}
}

// skipError explains why a check does not apply to this server.
type skipError struct{ reason string }

// Error implements error.
func (s *skipError) Error() string { return s.reason }

// A factVerdict is the result of checking one fact.
type factVerdict struct {
	fact     awsFact
	kind     verdictKind
	evidence string
}

type verdictKind int

const (
	unchecked  verdictKind = iota
	holds                  // the server behaved as documented
	fails                  // the server contradicted the fact
	broken                 // an unrelated error made the check inconclusive
	known                  // the check did not pass, but is listed as a known difference
	unexpected             // the check passed despite being listed as a known difference
)

func (k verdictKind) String() string {
	switch k {
	case unchecked:
		return "not checked"
	case holds:
		return "holds"
	case fails:
		return "DOES NOT HOLD"
	case broken:
		return "NO RESULT"
	case known:
		return "known difference"
	case unexpected:
		return "HOLDS, BUT IS LISTED AS A DIFFERENCE"
	}
	return "?"
}

// verdictFor converts the result of a check into a verdict. If the fact is listed as a known difference, reason is the
// explanation from that list. A reason that begins with "sometimes" describes a race in the server, so the check is
// also allowed to pass.
func verdictFor(f awsFact, err error, reason string, listed bool) factVerdict {
	v := factVerdict{fact: f}
	_, skip := errors.AsType[*skipError](err)
	_, isContradiction := errors.AsType[*factDisprovedError](err)
	switch {
	case skip:
		v.kind = unchecked
		v.evidence = err.Error()
	case err == nil && listed && !strings.HasPrefix(reason, "sometimes "):
		v.kind = unexpected
		v.evidence = "remove it from the known differences, where it is listed as: " + reason
	case err == nil:
		v.kind = holds
	case listed:
		v.kind = known
		v.evidence = reason + " (seen: " + err.Error() + ")"
	case isContradiction:
		v.kind = fails
		v.evidence = err.Error()
	default:
		v.kind = broken
		v.evidence = err.Error()
	}
	return v
}

const (
	// checkTimeout is the time limit for one check. The slowest waits for two long polls and a few visibility timeouts.
	checkTimeout = 100 * time.Second
	// maxConcurrentChecks limits how many checks run in parallel. The checks spend most of their time waiting, but new
	// AWS accounts have low rate limits.
	maxConcurrentChecks = 16
)

// checkAllFacts runs the checks and returns one verdict per fact, in order. SQS checks mostly wait, so they run in
// parallel. Table checks run sequentially because some emulators roll back a canceled transaction by restoring all
// tables, which loses concurrent writes.
func checkAllFacts(ctx context.Context, w *awsEnv, c checklist) []factVerdict {
	var running sync.WaitGroup
	running.Go(func() { w.table.create(ctx, w) }) // This must finish before cleanup, or the table could leak.
	verdicts := make([]factVerdict, len(c.facts))
	running.Go(func() {
		for i, f := range c.facts {
			if f.table {
				verdicts[i] = checkFact(ctx, w, f, c.expectedFailures)
			}
		}
	})
	slots := make(chan struct{}, maxConcurrentChecks)
	for i, f := range c.facts {
		if f.table {
			continue
		}
		running.Go(func() {
			slots <- struct{}{}
			defer func() { <-slots }()
			verdicts[i] = checkFact(ctx, w, f, c.expectedFailures)
		})
	}
	running.Wait()
	return verdicts
}

func checkFact(ctx context.Context, w *awsEnv, f awsFact, list knownFailures) factVerdict {
	if f.check == nil {
		return factVerdict{fact: f, kind: unchecked, evidence: f.noCheckReason}
	}
	tooSlow := fmt.Errorf("the check timed out after %v", checkTimeout)
	limited, cancel := context.WithTimeoutCause(ctx, checkTimeout, tooSlow)
	defer cancel()
	reason, listed := list[f.id]
	err := runCatchingPanic(limited, w, f.check)
	if ctx.Err() != nil {
		return factVerdict{fact: f, kind: broken, evidence: "interrupted"}
	}
	return verdictFor(f, err, reason, listed)
}

// runCatchingPanic converts a panic in a check into an error, so that cleanup still runs.
func runCatchingPanic(ctx context.Context, w *awsEnv, c checkFunc) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = errors.Join(err, fmt.Errorf("the check panicked while reading a response: %v", p))
		}
	}()
	return c(ctx, w)
}

// printReport prints one line per fact, followed by a summary.
func printReport(w io.Writer, verdicts []factVerdict) {
	for _, v := range verdicts {
		line := fmt.Sprintf("%-5s %s", v.fact.id, v.kind)
		if v.fact.name != "" {
			line += ": " + v.fact.name
		}
		if v.evidence != "" {
			line += ": " + strings.Join(strings.Fields(v.evidence), " ")
		}
		fmt.Fprintln(w, line)
	}
	fmt.Fprintln(w, summaryLine(verdicts))
}

// summaryLine returns the last line of the report, which counts the verdicts of each kind.
func summaryLine(verdicts []factVerdict) string {
	n := make([]int, unexpected+1)
	for _, v := range verdicts {
		n[v.kind]++
	}
	text := fmt.Sprintf("%d facts: %d hold, %d do not hold, %d gave no result, %d not checked",
		len(verdicts), n[holds], n[fails], n[broken], n[unchecked])
	if n[known] > 0 {
		text += fmt.Sprintf(", %d known differences", n[known])
	}
	if n[unexpected] > 0 {
		text += fmt.Sprintf(", %d hold although listed as differences", n[unexpected])
	}
	return text
}

// allVerdictsAcceptable reports whether no verdict needs attention.
func allVerdictsAcceptable(verdicts []factVerdict) bool {
	for _, v := range verdicts {
		if v.kind == fails || v.kind == broken || v.kind == unexpected {
			return false
		}
	}
	return true
}

// knownFailures maps the ID of each fact that is known not to hold on a server to the reason.
type knownFailures map[string]string

// loadKnownFailures reads a file of known differences. An empty path yields an empty list.
func loadKnownFailures(path string) (knownFailures, error) {
	if path == "" {
		return knownFailures{}, nil
	}
	file, err := os.Open(path) //nolint:gosec // The user chooses which file to read.
	if err != nil {
		return nil, fmt.Errorf("known differences: %w", err)
	}
	defer func() { _ = file.Close() }() // The file is read-only, so the error can be ignored.
	list, err := parseKnownFailures(file, allFacts())
	if err != nil {
		return nil, fmt.Errorf("known differences in %s: %w", path, err)
	}
	return list, nil
}

// parseKnownFailures parses lines consisting of an ID and a reason. It skips blank lines and lines that begin with #.
func parseKnownFailures(r io.Reader, all []awsFact) (knownFailures, error) {
	checked := map[string]bool{}
	for _, f := range all {
		checked[f.id] = f.check != nil
	}
	list := knownFailures{}
	var errs []error
	lines := bufio.NewScanner(r)
	for n := 1; lines.Scan(); n++ {
		line := strings.TrimSpace(lines.Text())
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		id := strings.Fields(line)[0]
		reason := strings.TrimSpace(strings.TrimPrefix(line, id))
		is, exists := checked[id]
		_, twice := list[id]
		switch {
		case !exists:
			errs = append(errs, fmt.Errorf("line %d: there is no fact %q in tests/verifyaws/README.md", n, id))
		case !is:
			errs = append(errs, fmt.Errorf("line %d: %s is not checked, so it cannot fail; remove it", n, id))
		case twice:
			errs = append(errs, fmt.Errorf("line %d: %s is listed twice", n, id))
		case reason == "":
			errs = append(errs, fmt.Errorf("line %d: %s has no reason; describe the server's behavior after the ID",
				n, id))
		default:
			list[id] = reason
		}
	}
	return list, errors.Join(append(errs, lines.Err())...)
}
