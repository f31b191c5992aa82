// Package reconcile resolves unknown outcomes by asking the provider what happened.
//
// You write the question as a [LookUp], or as a [Void] if the provider can promise never to execute a key.
// A [Runner] finds the unknown records, asks about each one and records the answer. It never guesses.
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
//	cfg := reconcile.Config{ProviderTimeout: 30 * time.Second, AskAfter: 2 * time.Minute}
//	runner, err := reconcile.New(ledger, "refund", ask, cfg)
//	err = runner.Run(ctx)
//
// Package consumer starts one by itself: see its Config.Reconciler.
//
// # How an answer becomes safe
//
//  1. The runner waits for [Config].AskAfter, so that no request of the lost owner is still in flight.
//  2. It takes the record with one write. From then on the old owner's Begin fails, and no other runner asks.
//  3. It asks, and writes the answer only if the record is unchanged. Otherwise it discards the answer
//     ([KindDiscarded]) and starts again.
//
// docs/guarantees.md says what holds for each kind of provider.
//
// # How records are found
//
//   - The runner reads the store's attention list every [Config].Every.
//   - A consumer that meets an unknown record calls [Runner.Hint].
//   - A slow scan of all records finds the rest: abandoned runs whose message is gone, released operations that no
//     message came for, and unsent outgoing messages.
//
// # What it costs
//
// Each pass reads the list and every record that may be due. A question costs one write. Its answer costs another.
// The scan reads every record once: see [Config].ScanRate.
//
// # Many runners
//
// Any number of runners may share a table. If one dies while it asks, the next question comes one back-off later.
package reconcile
