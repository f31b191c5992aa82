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

// Run runs each rule as a subtest. It skips a rule, with the reason, if it fails as listed in [Rig.Known] or needs
// something that the rig lacks.
//
// A history that is not linearizable leaves a picture: in the test's artifact folder under -artifacts, and otherwise in
// [os.TempDir].
func Run(t *testing.T, rig Rig) {
	t.Helper()
	if err := rig.validate(); err != nil {
		t.Fatal(err)
	}
	for _, rule := range storeRules() {
		t.Run(rule.Name, func(t *testing.T) {
			t.Helper()
			rig := rig
			if keepsArtifacts() {
				rig.artifacts = t.ArtifactDir()
			}
			problems := rule.problems(t.Context(), rig)
			if err := rule.verdict(problems, rig); err != nil {
				t.Fatal(err)
			}
			if missing := rule.skipReason(rig); missing != "" {
				t.Skip(missing)
			}
			if len(problems) > 0 {
				t.Skipf("known: %s\n\t%s", rig.Known[rule.Name].Why, strings.Join(problems, "\n\t"))
			}
		})
	}
}

// keepsArtifacts reports whether -artifacts is set. Without it, go test removes the artifact folder.
func keepsArtifacts() bool {
	f := flag.Lookup("test.artifacts")
	return f != nil && f.Value.String() == "true"
}

// A Rig says how to reach the store under test.
type Rig struct {
	// Open returns a new handle on the same data, as another worker would get. It is called several times, even
	// concurrently, but never after Run or Check returns. Handles are not closed: see the contract.
	Open func() (store.Store, error)
	// Known excuses rules that this store or its server is known to break, such as an emulator. It lists them by name.
	Known map[string]Known
	// ReadsAfterConflict allows for a server that does not return the record that refused a Swap. Set it if the store
	// then makes a consistent read. That read may find a later record, even the expected one, and callers then retry.
	ReadsAfterConflict bool
	// Repeats allows for a store that retries calls whose responses were lost, any number of times. Set it if your test
	// loses responses; otherwise it has no effect.
	//
	// A stored try may be replaced before the retry is answered, because another caller saw it or it expired.
	// The caller learns only of the last try.
	Repeats bool
	// Seed varies the calls, ids and delays that rules pick at random. Change it to try other cases. The default, 0,
	// is a seed like any other. Keys are new on each run, and the order of concurrent calls is up to the scheduler.
	Seed uint64

	artifacts string // the folder for pictures of histories; default [os.TempDir]
}

// Known says why a rule is broken. The rule still runs, and must fail.
type Known struct {
	Why string // required; printed
	// Flaky means that the rule breaks only sometimes, so a pass is accepted too.
	Flaky bool
}

func (r Rig) validate() error {
	var errs []error
	if r.Open == nil {
		errs = append(errs, errors.New("the rig has no Open: give it a function that opens the store"))
	}
	for name, k := range r.Known {
		if !slices.ContainsFunc(storeRules(), func(rule storeRule) bool { return rule.Name == name }) {
			errs = append(errs, fmt.Errorf("Rig.Known lists %q, which is not a rule: use a subtest's name, with spaces",
				name))
		}
		if k.Why == "" {
			errs = append(errs, fmt.Errorf("the rig does not say why %q is broken: set Why", name))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("storetest: %w", err)
	}
	return nil
}

// A storeRule is one thing that every store must do.
type storeRule struct {
	Name     string // names the subtest, and the entry in [Rig.Known]
	Sentence string // what the contract of [store.Store] says

	run func(*probe)
}

// storeRules lists all rules in the order in which they run, the most basic first.
func storeRules() []storeRule {
	return slices.Concat(
		registerRules(), expiryRules(), fieldRules(), resultRules(),
		traitRules(), listingRules(), copyRules(), idRules(), schemaRules(), contextRules(),
		goroutineRules(), workerRules(), historyRules(),
	)
}

// skipReason returns the reason to skip the rule, or "" if it applies.
func (r storeRule) skipReason(rig Rig) string {
	if r.Name == ruleAttention || r.Name == ruleScan {
		return cannotList(rig)
	}
	return ""
}

// problems runs the rule and returns its violations.
func (r storeRule) problems(ctx context.Context, rig Rig) []string {
	p := &probe{ctx: ctx, rig: rig}
	return p.problemsOf(func() { r.run(p) })
}

// Check runs one rule, for example many times with different seeds. The name is that of the rule's subtest under [Run],
// with spaces for underscores. Check returns an error if the rule fails, or passes although the rig lists it as broken.
// Pictures of histories go to the test's artifact folder.
func Check(t testing.TB, rig Rig, name string) error {
	t.Helper()
	rig.artifacts = t.ArtifactDir()
	for _, r := range storeRules() {
		if r.Name == name {
			return r.check(t.Context(), rig)
		}
	}
	t.Fatalf("storetest: there is no rule %q: use a subtest's name, with spaces", name)
	return nil
}

func (r storeRule) check(ctx context.Context, rig Rig) error {
	if err := rig.validate(); err != nil {
		return err
	}
	return r.verdict(r.problems(ctx, rig), rig)
}

// verdict returns an error if the rule's result differs from what Rig.Known predicts.
func (r storeRule) verdict(problems []string, rig Rig) error {
	known, isKnown := rig.Known[r.Name]
	switch {
	case len(problems) > 0 && !isKnown:
		return &failure{Rule: r, Problems: problems}
	case len(problems) == 0 && isKnown && !known.Flaky:
		return &failure{Rule: r, Problems: []string{
			fmt.Sprintf("unexpected pass: the rig says that it is broken (%s); remove it from Known", known.Why),
		}}
	}
	return nil
}

// A failure reports a rule that failed, or that passed although the rig lists it as broken.
type failure struct {
	Rule     storeRule
	Problems []string // at least one
}

// Error returns the rule's sentence, followed by one problem per line.
func (f *failure) Error() string {
	return f.Rule.Name + ": the contract says: " + f.Rule.Sentence + "\n\t" + strings.Join(f.Problems, "\n\t")
}

// cannotList returns the reason to skip a rule about lists, or "" if the rule applies.
func cannotList(rig Rig) string {
	s, err := rig.Open()
	if err != nil || s.Describe().List != nil { // The rule itself reports an error.
		return ""
	}
	return "the store's traits have no List"
}
