package adaptertest

import (
	"errors"
	"strings"
)

// A Failure reports a promise that failed, or that held although the rig lists it as broken.
type Failure struct { //nolint:errname // first of all a finding
	Promise  Promise
	Problems []string // at least one
}

// Error returns the promise's sentence, followed by one problem per line.
func (f *Failure) Error() string {
	return f.Promise.Name + ": sources promise: " + f.Promise.Sentence + "\n\t" + strings.Join(f.Problems, "\n\t")
}

// Failures returns the failures in an error from [Check], and none for any other error.
func Failures(err error) []*Failure {
	if f, ok := errors.AsType[*Failure](err); ok && error(f) == err { //nolint:errorlint // A wrapper must not match.
		return []*Failure{f}
	}
	var all []*Failure
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		for _, e := range joined.Unwrap() {
			all = append(all, Failures(e)...)
		}
	}
	return all
}
