// Package dedupe makes an operation, such as a refund, take effect once however often it is requested.
//
//	reply, err := dedupe.Do(ctx, ledger, key, body, func(ctx context.Context, op *dedupe.Operation) (Receipt, error) {
//		step, err := op.Begin(ctx, "refund") // marks that the effect comes next
//		if err != nil {
//			return Receipt{}, err
//		}
//		return provider.Refund(ctx, request, step.Key())
//	})
//
// Package consumer does the same for each message of a queue.
//
// # One operation
//
// A [Key] names the operation, and a store keeps one [store.Record] for it. The [Ledger] does three things:
//
//  1. It claims the key with a conditional write. One worker wins, and becomes the owner with a lease.
//  2. It runs the owner's handler and renews the lease meanwhile.
//  3. It records the outcome, retrying if the store is down.
//
// The record's state decides what the next request with that key gets:
//
//	state        reached when                             the next request
//	absent       the key is new, or its record expired    runs
//	in_progress  a worker has claimed the key             must come back later
//	completed    the handler succeeded                    gets the stored result
//	failed       the handler returned Permanent(err)      gets the stored failure
//	released     the attempt ended and may be repeated    runs, up to the attempt bound
//	unknown      the effect may or may not have happened  must wait for a reconciler or a person
//
// The record also holds the request's fingerprint. A different request with the same key is refused.
//
// # Why a crash after the effect does not pay twice
//
// Suppose the provider pays, and the worker dies before it records that. The lease expires and the request comes again.
// The record's [Mode] decides what happens next. In mode [RerunUnlessBegun]:
//
//  1. [Operation.Begin] stored a mark before the handler called the provider.
//  2. The next claim finds that mark. It makes the record unknown and does not run the handler.
//  3. A reconciler asks the provider about step.Key(), hears "paid", and completes the record.
//
// Without a mark, no effect was begun, so the handler runs again. If the first worker was only paused, its Begin now
// fails, because it is no longer the owner.
//
// Mode [Reconcile] needs no marks and always asks. Mode [Rerun] runs the handler again with the same step.Key(), and
// relies on the provider to recognise that key. docs/guarantees.md says what each mode assumes about providers,
// clocks and long pauses.
//
// # Related packages
//
// Package reconcile asks providers, and package operator carries out people's decisions. Package results stores
// large or encrypted results, and package outbox sends messages after a completion.
//
// Everything here is safe for concurrent use unless it says otherwise.
package dedupe
