package keytext

import (
	"fmt"
	"strings"

	"github.com/claimonce/claimonce/store"
)

// placeholderPrefix begins each of EventBridge Scheduler's context attributes:
// https://docs.aws.amazon.com/scheduler/latest/UserGuide/managing-schedule-context-attributes.html
const placeholderPrefix = "<aws.scheduler."

// CheckNoPlaceholder rejects a key that still contains a placeholder, because every later run would be skipped as a
// duplicate of the first. It is not part of [store.Key.Validate], because tools must be able to open such a record.
func CheckNoPlaceholder(id string) error {
	if !strings.Contains(id, placeholderPrefix) {
		return nil
	}
	return fmt.Errorf("%w: EventBridge Scheduler did not replace the placeholder in the key; "+
		"see docs/jobs.md#scheduled-and-periodic-jobs", store.ErrMissingKey)
}
