package store

import (
	"context"
	"time"
)

// A Browser is a [Store] that can scan complete records, for operators and archives.
type Browser interface {
	// Browse returns one page of records, including expired ones. It may miss records that change meanwhile.
	Browse(ctx context.Context, q Browse) (Listing, error)
	// Size estimates the number of stored items without reading them.
	Size(ctx context.Context) (int64, error)
}

// A Browse asks a [Browser] for one page. Its zero value matches every record.
type Browse struct {
	Page          string    // "" for the first page, then the Next of the last Listing
	Limit         int       // the most items to read; 0 leaves it to the store
	States        []State   // only records in these states
	ClaimedBefore time.Time // only records whose last claim was before this time
	// Unreadable, if set, is called for each item that is skipped because it is damaged or another program wrote it.
	// Items of a newer schema are skipped silently.
	Unreadable func(id string, err error)
}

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
