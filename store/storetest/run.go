package storetest

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/store"
)

// Run checks a store against the [store.Store] contract, running each requirement (rule) as a subtest. A rule is
// reported as skipped, with the reason, if it fails and is listed in [Harness.KnownFailures], or if it needs a
// capability that the store lacks.
//
// If concurrent calls are not linearizable, Run writes an HTML diagram of them to the test's artifact directory if the
// -artifacts flag is set, or to [os.TempDir] otherwise.
func Run(t *testing.T, harness Harness) {
	t.Helper()
	if err := harness.validate(); err != nil {
		t.Fatal(err)
	}
	for _, rule := range storeRules() {
		t.Run(rule.Name, func(t *testing.T) {
			t.Helper()
			harness := harness
			if isArtifactsFlagSet() {
				harness.artifactDir = t.ArtifactDir()
			}
			problems := rule.findViolations(t.Context(), harness)
			if err := rule.compareWithKnownFailures(problems, harness); err != nil {
				t.Fatal(err)
			}
			if reason := rule.skipReason(harness); reason != "" {
				t.Skip(reason)
			}
			if len(problems) > 0 {
				t.Skipf("known failure: %s\n\t%s",
					harness.KnownFailures[rule.Name].Reason, strings.Join(problems, "\n\t"))
			}
		})
	}
}

// isArtifactsFlagSet reports whether -artifacts is set. Without it, go test removes the artifact directory.
func isArtifactsFlagSet() bool {
	f := flag.Lookup("test.artifacts")
	return f != nil && f.Value.String() == "true"
}

// A Harness gives the suite access to the store under test.
type Harness struct {
	// Open returns a new handle to the same data, simulating another worker. It is called several times, possibly
	// concurrently, but never after Run or CheckRule returns. Handles are not closed; see the [store.Store] contract.
	Open func() (store.Store, error)
	// KnownFailures lists, by name, the rules that this store or its server (an emulator, for example) is known to
	// break.
	KnownFailures map[string]KnownFailure
	// ReadsAfterConflict accommodates a server that does not return the conflicting record when it rejects a
	// CompareAndSwap. Set it if the store fetches that record with a separate consistent read, which may return a newer
	// record.
	ReadsAfterConflict bool
	// RetriesCalls accommodates a store that retries a call, any number of times, when its response is lost. Set it if
	// your test drops responses; otherwise it is not needed.
	//
	// A record written by an earlier attempt may be replaced before the retry returns, either because another caller
	// saw its revision or because it expired. The caller sees only the result of the last attempt.
	RetriesCalls bool
	// Seed determines the calls, IDs and delays that rules pick at random. Change it to try other cases. The default,
	// 0, has no special meaning. Regardless of the seed, each run uses new keys, and the order of concurrent calls
	// depends on the scheduler.
	Seed uint64

	artifactDir string // directory for linearizability diagrams; defaults to [os.TempDir]
}

// A KnownFailure explains why a store is expected to break a rule. The rule still runs, and must fail unless Flaky is
// set.
type KnownFailure struct {
	Reason string // required; shown in the test output
	// Flaky means that the rule fails only intermittently, so a pass is also accepted.
	Flaky bool
}

func (h Harness) validate() error {
	var errs []error
	if h.Open == nil {
		errs = append(errs, errors.New("the harness's Open is nil: set it to a function that opens the store"))
	}
	for name, k := range h.KnownFailures {
		if !slices.ContainsFunc(storeRules(), func(rule storeRule) bool { return rule.Name == name }) {
			errs = append(errs, fmt.Errorf("Harness.KnownFailures lists %q, which is not a rule: "+
				"use a subtest's name, with spaces instead of underscores",
				name))
		}
		if k.Reason == "" {
			errs = append(errs, fmt.Errorf("known failure %q has no explanation: set Reason", name))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("storetest: %w", err)
	}
	return nil
}

// A storeRule tests one requirement of the [store.Store] contract.
type storeRule struct {
	Name        string // name of the subtest, and its key in [Harness.KnownFailures]
	Description string // the requirement, quoted in failure messages

	run func(*ruleTester)
}

// storeRules lists all rules in the order in which they run, the most basic first.
func storeRules() []storeRule {
	return slices.Concat(
		compareAndSwapRules(), expiryRules(), fieldRoundTripRules(), resultRules(),
		capabilityRules(), listingRules(), noAliasingRules(), keyEncodingRules(), newerSchemaRules(),
		cancellationRules(),
		goroutineLeakRules(), concurrencyRules(), linearizabilityRules(),
	)
}

// skipReason returns the reason to skip the rule, or "" if it applies.
func (r storeRule) skipReason(harness Harness) string {
	if r.Name == ruleAttention || r.Name == ruleScan {
		return listSkipReason(harness)
	}
	return ""
}

// findViolations runs the rule and returns its violations.
func (r storeRule) findViolations(ctx context.Context, harness Harness) []string {
	tester := &ruleTester{ctx: ctx, harness: harness}
	return tester.runRule(func() { r.run(tester) })
}

// CheckRule runs a single rule, which is useful for repeating it with different seeds. name is the rule's subtest name
// under [Run], with spaces instead of underscores. CheckRule returns an error if the rule fails unexpectedly, or if it
// passes even though [Harness.KnownFailures] requires it to fail.
func CheckRule(t testing.TB, harness Harness, name string) error {
	t.Helper()
	if err := harness.validate(); err != nil {
		return err
	}
	harness.artifactDir = t.ArtifactDir()
	for _, r := range storeRules() {
		if r.Name == name {
			return r.compareWithKnownFailures(r.findViolations(t.Context(), harness), harness)
		}
	}
	t.Fatalf("storetest: there is no rule %q: use a subtest's name, with spaces instead of underscores", name)
	return nil
}

// compareWithKnownFailures returns an error if the rule's result differs from what Harness.KnownFailures predicts.
func (r storeRule) compareWithKnownFailures(problems []string, harness Harness) error {
	known, isKnown := harness.KnownFailures[r.Name]
	switch {
	case len(problems) > 0 && !isKnown:
		return r.failure(problems...)
	case len(problems) == 0 && isKnown && !known.Flaky:
		const passed = "unexpected pass: the rule is listed as a known failure (%s); remove it from KnownFailures"
		return r.failure(fmt.Sprintf(passed, known.Reason))
	}
	return nil
}

// failure returns an error with the rule's description, followed by one problem per line.
func (r storeRule) failure(problems ...string) error {
	return fmt.Errorf("%s: requirement: %s\n\t%s", r.Name, r.Description, strings.Join(problems, "\n\t"))
}

// listSkipReason returns the reason to skip a listing rule, or "" if the rule applies.
func listSkipReason(harness Harness) string {
	s, err := harness.Open()
	if err != nil || s.Describe().List != nil { // If Open fails, the rule itself reports the error.
		return ""
	}
	return "the store's capabilities do not include List"
}
