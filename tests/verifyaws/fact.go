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
	name          string // of the check
	check         checkFunc
	noCheckReason string // why the fact has no check
	table         bool   // the check uses the run's table
}

// A checkFunc returns nil if the fact holds, a [factDisprovedError] if it does not,
// and [skipError] if this server cannot show it.
// Any other error means the check was inconclusive.
type checkFunc func(context.Context, *awsEnv) error

// A factDisprovedError is the evidence that a fact does not hold.
type factDisprovedError struct{ text string }

// Error implements error.
func (e *factDisprovedError) Error() string { return e.text }

// factDisprovedf says what was seen instead of the fact.
func factDisprovedf(format string, args ...any) error {
	return &factDisprovedError{fmt.Sprintf(format, args...)}
}

// skipError is the reason why a check does not apply to this server.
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
	holds                  // as documented
	fails                  // something else was seen
	broken                 // the check met an error that says nothing of the fact
	known                  // fails or broken, and listed as such
	unexpected             // holds, although listed as failing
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

// verdictFor turns the error of a check into a verdict. reason is that of the list of known differences.
// A reason that begins with "sometimes" describes a race in the server, so its fact may also hold.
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
		v.evidence = "take it off the list of known differences, where it says: " + reason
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
	// checkTimeout bounds one check. The longest waits out two long polls and a few visibilities.
	checkTimeout = 100 * time.Second
	// cleanupTimeout bounds the clean-up, which goes on after an interrupt.
	cleanupTimeout = time.Minute
	// maxConcurrentChecks limits parallel checks. They mostly wait, but a new account is throttled early.
	maxConcurrentChecks = 16
)

// checkAllFacts returns the verdicts in the order of the facts. SQS checks mostly wait, so they run in parallel. Table
// checks run one by one: some servers undo a canceled transaction by restoring all tables,
// which loses concurrent writes.
func checkAllFacts(ctx context.Context, w *awsEnv, p factsToCheck) []factVerdict {
	var running sync.WaitGroup
	running.Go(func() { w.table.create(ctx, w) }) // what it may create must be known before the clean-up
	verdicts := make([]factVerdict, len(p.facts))
	running.Go(func() {
		for i, f := range p.facts {
			if f.table {
				verdicts[i] = checkFact(ctx, w, f, p.expectedFailures)
			}
		}
	})
	slots := make(chan struct{}, maxConcurrentChecks)
	for i, f := range p.facts {
		if f.table {
			continue
		}
		running.Go(func() {
			slots <- struct{}{}
			defer func() { <-slots }()
			verdicts[i] = checkFact(ctx, w, f, p.expectedFailures)
		})
	}
	running.Wait()
	return verdicts
}

func checkFact(ctx context.Context, w *awsEnv, f awsFact, list knownFailures) factVerdict {
	if f.check == nil {
		return factVerdict{fact: f, kind: unchecked, evidence: f.noCheckReason}
	}
	tooSlow := fmt.Errorf("the check was not over after %v", checkTimeout)
	limited, cancel := context.WithTimeoutCause(ctx, checkTimeout, tooSlow)
	defer cancel()
	reason, listed := list[f.id]
	err := runCatchingPanic(limited, w, f.check)
	if ctx.Err() != nil {
		return factVerdict{fact: f, kind: broken, evidence: "interrupted"}
	}
	return verdictFor(f, err, reason, listed)
}

// runCatchingPanic turns a check's panic into an error, so that the clean-up still runs.
func runCatchingPanic(ctx context.Context, w *awsEnv, c checkFunc) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = errors.Join(err, fmt.Errorf("the check got a response that it cannot read: %v", p))
		}
	}()
	return c(ctx, w)
}

// printReport prints a line for each fact, then the counts.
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

// summaryLine is the closing line.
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

// knownFailures are ids of facts that a server is known to fail, with the reason.
type knownFailures map[string]string

// loadKnownFailures reads a file of known differences; no name means none.
func loadKnownFailures(path string) (knownFailures, error) {
	if path == "" {
		return knownFailures{}, nil
	}
	file, err := os.Open(path) //nolint:gosec // the file that the user names
	if err != nil {
		return nil, fmt.Errorf("known differences: %w", err)
	}
	defer func() { _ = file.Close() }() // it was only read
	list, err := parseKnownFailures(file, allFacts())
	if err != nil {
		return nil, fmt.Errorf("known differences in %s: %w", path, err)
	}
	return list, nil
}

// parseKnownFailures takes lines of an id and a reason. Empty lines and those that begin with # are comments.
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
			errs = append(errs, fmt.Errorf("line %d: %s is not checked, so that it cannot fail; take it off", n, id))
		case twice:
			errs = append(errs, fmt.Errorf("line %d: %s is listed twice", n, id))
		case reason == "":
			errs = append(errs, fmt.Errorf("line %d: %s has no reason; say after the id what this server does instead",
				n, id))
		default:
			list[id] = reason
		}
	}
	return list, errors.Join(append(errs, lines.Err())...)
}
