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

// Run checks a store against the [store.Store] contract, with a subtest for each requirement, or rule. It skips a rule,
// with the reason, if it fails as listed in [Harness.KnownFailures] or needs something that the harness lacks.
//
// If concurrent calls are not linearizable, Run writes an HTML diagram of them: in the test's artifact folder under
// -artifacts, and otherwise in [os.TempDir].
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
			if missing := rule.skipReason(harness); missing != "" {
				t.Skip(missing)
			}
			if len(problems) > 0 {
				t.Skipf("known: %s\n\t%s", harness.KnownFailures[rule.Name].Reason, strings.Join(problems, "\n\t"))
			}
		})
	}
}

// isArtifactsFlagSet reports whether -artifacts is set. Without it, go test removes the artifact folder.
func isArtifactsFlagSet() bool {
	f := flag.Lookup("test.artifacts")
	return f != nil && f.Value.String() == "true"
}

// A Harness says how to reach the store under test.
type Harness struct {
	// Open returns a new handle on the same data, as another worker would get. It is called several times, even
	// concurrently, but never after Run or CheckRule returns. Handles are not closed: see the contract.
	Open func() (store.Store, error)
	// KnownFailures excuses rules that this store or its server is known to break, such as an emulator.
	// It lists them by name.
	KnownFailures map[string]KnownFailure
	// ReadsAfterConflict allows for a server that does not return the record that rejected a CompareAndSwap. Set it if
	// the store then makes a consistent read, which may find a later record.
	ReadsAfterConflict bool
	// RetriesCalls allows for a store that retries calls whose responses were lost, any number of times. Set it if your
	// test loses responses; otherwise it has no effect.
	//
	// A stored try may be replaced before the retry returns, because another caller saw it or it expired.
	// The caller learns only of the last try.
	RetriesCalls bool
	// Seed varies the calls, ids and delays that rules pick at random. Change it to try other cases. The default, 0,
	// is a seed like any other. Keys are new on each run, and the order of concurrent calls is up to the scheduler.
	Seed uint64

	artifactDir string // the folder for pictures of histories; default [os.TempDir]
}

// KnownFailure says why a rule is broken. The rule still runs, and must fail.
type KnownFailure struct {
	Reason string // required; printed
	// Flaky means that the rule breaks only sometimes, so a pass is accepted too.
	Flaky bool
}

func (h Harness) validate() error {
	var errs []error
	if h.Open == nil {
		errs = append(errs, errors.New("the harness has no Open: give it a function that opens the store"))
	}
	for name, k := range h.KnownFailures {
		if !slices.ContainsFunc(storeRules(), func(rule storeRule) bool { return rule.Name == name }) {
			errs = append(errs, fmt.Errorf("Harness.KnownFailures lists %q, which is not a rule: "+
				"use a subtest's name, with spaces",
				name))
		}
		if k.Reason == "" {
			errs = append(errs, fmt.Errorf("the harness does not say why %q is broken: set Reason", name))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("storetest: %w", err)
	}
	return nil
}

// A storeRule is one thing that every store must do.
type storeRule struct {
	Name        string // names the subtest, and the entry in [Harness.KnownFailures]
	Description string // what the contract of [store.Store] says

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
	p := &ruleTester{ctx: ctx, harness: harness}
	return p.runRule(func() { r.run(p) })
}

// CheckRule runs one rule, for example many times with different seeds. The name is that of the rule's subtest under
// [Run], with spaces for underscores. It returns an error if the rule fails, or passes although the harness lists it as
// broken.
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
	t.Fatalf("storetest: there is no rule %q: use a subtest's name, with spaces", name)
	return nil
}

// compareWithKnownFailures returns an error if the rule's result differs from what Harness.KnownFailures predicts.
func (r storeRule) compareWithKnownFailures(problems []string, harness Harness) error {
	known, isKnown := harness.KnownFailures[r.Name]
	switch {
	case len(problems) > 0 && !isKnown:
		return r.failure(problems...)
	case len(problems) == 0 && isKnown && !known.Flaky:
		const passed = "unexpected pass: the harness says that it is broken (%s); remove it from KnownFailures"
		return r.failure(fmt.Sprintf(passed, known.Reason))
	}
	return nil
}

// failure returns an error with the rule's sentence, followed by one problem per line.
func (r storeRule) failure(problems ...string) error {
	return fmt.Errorf("%s: the contract says: %s\n\t%s", r.Name, r.Description, strings.Join(problems, "\n\t"))
}

// listSkipReason returns the reason to skip a rule about lists, or "" if the rule applies.
func listSkipReason(harness Harness) string {
	s, err := harness.Open()
	if err != nil || s.Describe().List != nil { // The rule itself reports an error.
		return ""
	}
	return "the store's capabilities have no List"
}
