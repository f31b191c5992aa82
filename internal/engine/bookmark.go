package engine

import "github.com/claimonce/claimonce/store"

// Bookmark is the fingerprint of a record in which reconcilers keep the position of their scan. It begins its key too.
const Bookmark = "~sweep"

// IsBookmark reports whether a record is such a position. It looks like a completed operation, but is none.
func IsBookmark(rec store.Record) bool { return rec.Fingerprint == Bookmark }
