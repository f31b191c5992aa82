// Package outcome defines the answers of a ledger: the outcomes and notes of its decisions, and its errors.
//
// Package dedupe has each of them under the name that applications use, such as dedupe.ErrKeyReuse and
// dedupe.OutcomeClaimed, and says what to do about each error. So you need not import this package. It shows the
// fields and methods of the types.
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
package outcome
