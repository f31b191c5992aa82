package store

import (
	"context"
	"slices"
	"time"
)

// A Lister is a [Store] that can find records without their keys. Reconcilers and operators need one.
//
// The simplest Lister reads a page of all records and returns those that [Query.Finds]. Unless Whole is set, it leaves
// out their results. Finds ignores segments, so it returns nothing unless Segment is 0.
// A large store needs indexes for the two lists.
type Lister interface {
	// List returns one page of the records that q finds, of all tenants and operations, in any order. Any page may be
	// short or empty. A page may lag behind recent writes, so load a record before you act on it.
	List(ctx context.Context, q Query) (Listing, error)
}

// A Query asks for one of two lists, which is cheap, or for one of two scans, which read every record.
type Query struct {
	Page  string // "" for the first page, then the Next of the last Listing
	Limit int    // the most records to read; 0 leaves it to the store

	// Attention asks for the records that [Record.MayNeedAttention]. Unknown narrows them to [StateUnknown], so that
	// no backlog can hide those. DueBy, if set, leaves out those with a later AttentionAt.
	// The fields below are then ignored.
	Attention, Unknown bool
	DueBy              time.Time
	// Relay asks for the records that await a relay: see [Record.AwaitsRelay]. The fields below are then ignored.
	Relay bool

	// Whole asks for complete records, with their results, for operators and exports. It includes expired records.
	// Only the next three fields then apply.
	Whole         bool
	States        []State   // if set, only records in these states
	ClaimedBefore time.Time // if set, only records whose last claim was before this time
	// Unreadable, if set, is called for each item that is skipped: it is damaged, has a newer schema, or belongs to
	// another program. id is a record's [Key.StoreID], or "" if its key is lost too. Any other id is no record's.
	Unreadable func(id string, err error)

	// A reconciler's scan finds the records that meet any of these conditions. A zero value finds none.
	LockedBefore time.Time // in progress, with LockedUntil before this time
	WaitingSince time.Time // retryable, not on the attention list, with AttentionAt set and before this time
	Undispatched bool      // see [Record.Undispatched]

	// Segment limits that scan to one of Of parts of the store, counted from 0. If Of is 0, there is one part.
	Segment, Of int
}

// Finds reports whether the query asks for a record. A store's filter must agree with it.
func (q Query) Finds(rec Record) bool {
	if q.Attention {
		due := q.DueBy.IsZero() || !rec.AttentionAt.After(q.DueBy)
		return rec.MayNeedAttention() && due && (!q.Unknown || rec.State == StateUnknown)
	}
	if q.Relay {
		return rec.AwaitsRelay()
	}
	if q.Whole {
		return (len(q.States) == 0 || slices.Contains(q.States, rec.State)) &&
			(q.ClaimedBefore.IsZero() || rec.ClaimedAt.Before(q.ClaimedBefore))
	}
	switch rec.State {
	case StateInProgress:
		return rec.LockedUntil.Before(q.LockedBefore)
	case StateRetryable:
		return rec.NeedsAttention == 0 && !rec.AttentionAt.IsZero() && rec.AttentionAt.Before(q.WaitingSince)
	case StateCompleted:
		return q.Undispatched && rec.Undispatched()
	case StateAbsent, StateFailed, StateUnknown:
	}
	return false
}

// A Listing is one page of records.
type Listing struct {
	// Unless the query is Whole, Records are partial and hold no result. The two lists promise only Key and
	// AttentionAt, and the attention list sets State if it is StateUnknown. So records can be counted without a Load.
	// A scan also sets at least State, LockedUntil, NeedsAttention, Outgoing and DispatchedAt.
	Records []Record
	Next    string // the next page, or "" after the last
	Read    int    // how many records the store read, found or not
}
