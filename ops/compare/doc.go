// Package compare checks a provider's statement, such as a bank's CSV export, against the stored records. It finds
// payments that were made twice, never made, or made without a record. See docs/reconciliation.md for a guide.
//
//	lines, err := compare.ReadStatement("june.csv", file, columns)
//	found, err := compare.Run(ctx, client, compare.Statement{Scope: scope, Lines: lines, From: june, To: july})
//
// If records have been lost, [FindPaid] uses the statement to determine which of a producer's keys were paid. Record
// those with "claimonce import", as docs/restore.md shows.
//
// This package's API is not promised: any release may change it.
//
// # How lines are matched
//
// The unit of comparison is the step: one call to the provider (dedupe.Step). A step in a loop has one iteration per
// item, named like "pay/line-7". A line of the statement belongs to a step if it contains the step's downstream key
// (the idempotency key sent to the provider) or the ID that the provider returned. The cell that should hold the key is
// called the line's reference. A step may have used several keys, because some retries get a new one.
package compare
