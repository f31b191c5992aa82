// Package duplicates model-checks the rule that a late duplicate keeps a payment's record.
//
// The real rules run through every ordering of these events on one key, up to a bound on their number:
//
//   - A message reaches one of two workers. It is dated 20 days ago, now, or 40 days from now.
//   - A worker completes or fails its attempt, or extends the record that answered its duplicate. It may stall for
//     weeks before that extension.
//   - Half a day, a day and a half, two weeks or 28 days pass.
//   - The store deletes the record if it has expired.
//   - An operator imports the key, corrects or erases the result, terminates or completes the operation, or allows a
//     retry.
//
// Unless an operator has allowed it, the handler must not run again within the window after the date of a duplicate
// that was acknowledged. The exception is a duplicate that is dated less than a day after the first claim.
package duplicates
