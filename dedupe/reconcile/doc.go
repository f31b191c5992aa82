// Package reconcile settles operations of which nobody knows whether they took effect, by asking who knows.
//
// An application says how to ask, by a [LookUp] or, where the provider can promise never to execute a key, by a [Void]. A [Runner] finds
// what is to be asked about, asks at most one question about a record at a time, and writes down the answer; it never guesses.
//
//	ask := reconcile.LookUp(func(ctx context.Context, q reconcile.Question) (reconcile.Answer, error) {
//		for _, key := range q.DownstreamKeys("charge") {
//			charge, err := provider.Find(ctx, key)
//			if err != nil {
//				return reconcile.Answer{}, err // asked again later
//			}
//			if charge != nil {
//				return reconcile.CommittedJSON(charge), nil
//			}
//		}
//		return reconcile.NotCommitted("the provider knows none of its keys"), nil
//	})
//	runner, err := reconcile.New(ledger, "refund", ask, reconcile.Config{ProviderTimeout: 30 * time.Second, AskAfter: 2 * time.Minute})
//	err = runner.Run(ctx)
//
// Package consumer starts one by itself: see its Config.Reconciler.
//
// # How an answer becomes safe
//
// Before the question, one write takes the record for this runner: after it, a mark that a late owner tries to write is refused, and no other
// runner asks. The question is put only when the settle time has passed since the end of the owner's lease or its last write, so that no
// request of that owner is still on its way. The answer is written on the very revision that was taken: if the record changed meanwhile,
// the answer is thrown away ([KindDiscarded]) and asked for anew. docs/guarantees.md says what holds for each kind of provider.
//
// # What is found
//
//   - Unknown records, by the store's list of what needs attention, every [Config].Every. That list costs finished records nothing.
//   - What a redelivery has met: [Runner.Hint].
//   - What no list holds, by a slow look through all records: runs in progress whose worker and message are gone, operations released to run
//     again for which nobody came (they are put on the operators' list), and messages of completed operations that were not sent.
//
// # What it costs
//
// A pass over the list costs its reading, and one read for each record of the operation that may be due. A question costs one write, and one
// more if it is settled; two with a large result. The slow look reads every record once: see [Config].ScanRate.
//
// # Many runners
//
// Any number may run over one table: the take decides who asks. A runner that dies while it asks delays the next question by one back-off.
package reconcile
