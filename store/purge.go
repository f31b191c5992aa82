package store

import (
	"context"
	"time"
)

// A Purge asks a store to delete one page of expired records.
type Purge struct {
	Page      string    // "" for the first page, then Purged.Next
	Limit     int       // the most items to read; 0 leaves it to the store
	ExpiredBy time.Time // required: now minus the ledger's SkewMargin, or earlier
	DryRun    bool      // only count
	// Wait, if set, is called before each delete, to limit the rate. An error ends the purge.
	Wait func(context.Context) error
}

// Purged is the result of a [Purge].
type Purged struct {
	Next          string // the next page, or "" after the last
	Read, Deleted int
}
