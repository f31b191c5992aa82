package ddbinspect

import (
	"fmt"

	"github.com/claimonce/claimonce/store"
)

// CorruptItemError reports an item that is not a valid record. The store never treats such an item as absent and
// never returns part of it. The error names the attribute but not its value, which may be private.
type CorruptItemError struct {
	Attribute string
	Problem   string
}

// Error implements error.
func (e *CorruptItemError) Error() string {
	return fmt.Sprintf("attribute %s of the stored item %s; repair the item, "+
		"because deleting it could let the operation run again", e.Attribute, e.Problem)
}

// Is matches [store.ErrCorrupt].
func (e *CorruptItemError) Is(target error) bool { return target == store.ErrCorrupt }
