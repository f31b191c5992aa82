package storetest

import "strings"

// A Failure reports a rule that failed, or that passed although the rig lists it as broken.
type Failure struct { //nolint:errname // what a rule found, which Check happens to return
	Rule     Rule
	Problems []string // at least one
}

// Error returns the rule's sentence, followed by one problem per line.
func (f *Failure) Error() string {
	return f.Rule.Name + ": the contract says: " + f.Rule.Sentence + "\n\t" + strings.Join(f.Problems, "\n\t")
}
