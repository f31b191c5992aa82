package sendbatch

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/claimonce/claimonce/store"
)

// maxErrors limits how many errors of each kind a destination reports, because each may have its own request ID.
const maxErrors = 5

// failures collects the errors of one destination.
type failures struct {
	rejections map[int]error // by the message's position in its batch
	others     []error
}

func (f *failures) addRejection(index int, err error) {
	if f.rejections == nil {
		f.rejections = map[int]error{}
	}
	f.rejections[index] = err
}

func (f *failures) add(err error) {
	isSame := func(other error) bool { return other.Error() == err.Error() }
	if len(f.others) < maxErrors && !slices.ContainsFunc(f.others, isSame) {
		f.others = append(f.others, err)
	}
}

// join returns the failures as one error, or nil if there are none.
func (f *failures) join(batch store.OutboxBatch) error {
	if len(f.rejections) == 0 {
		return errors.Join(f.others...)
	}
	var errs []error
	indexes := slices.Sorted(maps.Keys(f.rejections))
	for _, i := range indexes[:min(len(indexes), maxErrors)] {
		errs = append(errs, fmt.Errorf("%s: %w", describePosition(batch, i), f.rejections[i]))
	}
	if more := len(indexes) - maxErrors; more > 0 {
		errs = append(errs, fmt.Errorf("at least %d more were rejected", more))
	}
	return errors.Join(append(errs, f.others...)...)
}
