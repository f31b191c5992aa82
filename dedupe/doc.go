// Package dedupe makes an operation, such as a refund, take effect once however often it is requested.
//
//	refund := func(ctx context.Context, op *dedupe.Operation) (string, error) {
//		return dedupe.Step(ctx, op, "refund", func(ctx context.Context, downstreamKey string) (string, error) {
//			return bank.Refund(ctx, downstreamKey, request) // Every retry has the same downstreamKey.
//		})
//	}
//	reply, err := dedupe.Do(ctx, client, key, body, dedupe.SameKey(24*time.Hour), refund)
//
// Package consumer does the same for each message of a queue.
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
//
// # How it works
//
// A [Key] names the operation, and a store keeps one record for it. The [Client] claims the key with a conditional
// write, so that only one worker runs the handler. It then stores the outcome. A duplicate is skipped, and gets the
// stored result. A different request with the same key is rejected. [StatusOf] returns an operation's [State].
//
// Put each provider call in a [Step]. If the worker dies during a step, or its request times out, the provider may have
// paid or not. The outcome is then unknown, and the [Recovery] that you chose decides what happens next. See
// docs/guarantees.md for what each recovery promises, and docs/side-effects.md for database writes and emails.
//
// # Errors of a handler
//
// A handler or a step says what happened by the error that it returns:
//
//	return                nothing happened?   what follows
//	err                   nobody knows        the Recovery decides
//	Unknown(err)          nobody knows        a lookup or an operator decides, under every Recovery
//	NotCommitted(err)     yes                 a retry
//	Unavailable(err)      yes                 retries until the provider is back
//	Permanent(err)        yes                 no retry
//
// The last three tell claimonce that no money moved. If you are not sure, return the error as it is. Package provider
// chooses the error for an HTTP call.
//
// Everything here is safe for concurrent use unless it says otherwise.
package dedupe
