// Package consumer runs the operations that messages of a queue ask for, each of them once.
//
//	store, err := dynamo.Open(ctx, "claimonce")
//	queue, err := sqs.Open(ctx, queueURL)
//	w, err := consumer.New("refund", queue, store, consumer.JSON(refund), consumer.Config{
//		OnAbandoned: dedupe.RerunUnlessBegun, // required
//		Tenant:      consumer.TenantAttribute("Tenant"),
//	})
//	err = w.Run(ctx)
//
// The operation's key is taken from a message attribute or header, "Idempotency-Key" by default. A message that cannot run, since
// it has no key, a malformed one, one that was used for another request, or a body that cannot be decoded, is dead-lettered
// with the reason: never let through, never silently deleted.
//
// # What becomes of a message
//
//	the claim says     the message
//	claimed            the handler runs; completed: ack; released: back after a back-off by the record's attempts;
//	                   failed: dead letter; unknown: as pending; lease or outcome lost: left alone, it comes back by itself
//	replay             what it had to send and did not is sent, then ack; the handler is not run
//	failed             dead letter, with the stored cause
//	exhausted          dead letter; moved back to its queue, it runs again
//	busy               back, for what is left of the other's lease, doubled with each receive up to as long as it has run already
//	pending            back, until the reconciler is to have asked, or else with a back-off; after PendingBound a dead letter, while the record stays listed
//	mismatch           dead letter
//	store out          kept hidden; nothing is run or received until the store answers
//
// The record is written first, then the message is disposed of: a crash in between costs one redelivery, which is replayed.
// Attempts are counted in the record, not by the broker.
//
// Messages that a handler gives to outbox.Send are stored with the completion, sent by Config.Sender before the ack, and recorded as sent. While the
// sender fails, the message that asked for the operation comes back with a back-off and they are sent then, by whichever worker
// gets it; [Counts].Unsent and Sent tell. Their ids are the same each time, so that who receives them can know them again.
// A duplicate is acked from the record alone: its stored result is not read for that, and Regenerate not asked.
//
// # Order and concurrency
//
// At most Workers handlers run at a time, and at most Workers + 10 messages are held. Messages of one [Message].Group run one at a
// time in order, groups in parallel; copies of one key wait for each other. What waits stays hidden from other workers. A
// message behind one that runs for ten seconds is handed back, so that nothing else waits for it.
//
// When the head of a group goes back, what is behind it goes back too and comes no earlier: the group waits, other groups go on.
// [Health].BlockedGroups counts such groups. A head that fails is out of the way when its attempts are used up; one whose outcome is
// unknown holds its group until it is settled or PendingBound is over, or, with [PendingSkip], is set aside at once.
//
// # What a stop does to a handler that runs
//
// It has Config.Drain to finish. If it then returns an error since its context ended, whatever that error says in plain words:
//
//	mode, marks                           the record                        the message
//	Rerun                                 released, attempt given back      at once; the next worker runs it
//	RerunUnlessBegun, nothing begun       released, attempt given back      at once; the next worker runs it
//	RerunUnlessBegun, a step was begun    unknown, attempt returned         back with the pending back-off, until it is settled
//	Reconcile                             unknown, attempt returned         back with the pending back-off, until it is settled
//
// None of them is a dead letter for it, even if one attempt only is allowed. An unknown one never runs again blindly: where the reconciler
// finds no effect, it runs.
//
// [Consumer.Pause] ends receiving without a stop: what runs goes on, what has not started goes back.
//
// # The reconciler
//
// With Config.Reconciler outcomes that nobody knows are found out and settled beside the messages: by asking the provider, or the application's own
// records, under the keys that [dedupe.Operation.Begin] gave. Run starts it after the checks, and on a stop ends it with the drain. Package reconcile says what makes
// an answer safe, what it costs and which settings there are; Reconcile.ProviderTimeout and Reconcile.AskAfter have no default.
//
//	the answer         the record     the waiting message
//	committed          completed      replayed and acked; what the answer sends goes out first
//	not committed      released       the handler runs again, with a new attempt
//	failed for good    failed         dead letter with the reason; only one that voids may say so
//	nobody knows yet   unknown        back until the next question, up to PendingBound; then a dead letter, while the questions go on
//
// A message that meets such an outcome tells the reconciler of it, and stays away until the next question is likely answered: it is
// received once for each question, whose pauses double from Reconcile.Backoff to an hour. Without a message, records are found by the list of
// what needs attention and, where a worker died and its message is gone too, by the slow look through all records. So each worker may
// have one: who asks is decided by a write. When all questions are used up the record stays listed, for people.
//
// [Counts].Reconciled tells what it did, [Health].HungQuestions whether its questions return. It works while the store answers, whatever
// the queue does.
//
// # Observe only
//
// With Config.ObserveOnly a consumer stands before handlers that ran without claimonce until now, and changes nothing for them: it
// claims, counts and reports. Each delivery runs its handler once, be its key missing, its record completed, or the store out. The
// handler alone decides: nil is an ack, an error a nack with a back-off by deliveries, dedupe.Permanent a dead letter; the handler's context
// ends with a stop and the loss of the message only. A body that cannot be decoded is handed back in the same way, so that the
// broker's own bound of deliveries moves it away. Groups keep their order; copies of a key run beside each other.
//
// Claims are made and settled beside it. A store that is out or slow costs at most a second before the handler, one for each Begin, none
// after the first that failed, and one after the handler; after three failures in a row messages pass without asking it,
// until it answers again. A store that panics counts as one that failed. Health says nothing of it, Counts.WouldHave.Waited does. A store or
// window with which the usual mode would not start is logged. Begin always gives its step; without a usable key or digest its downstream key
// is made of the message's id. A [PathCheck] has the same bounds; one of a group that cannot be answered within them is dropped and
// logged, so that no handler waits behind it.
//
// No lease keeps a second delivery from running. Where a source can hide a message for so long only ([ErrHoldOver]: twelve hours of SQS), a handler
// that runs longer is run again beside itself, by whoever gets the message then; what waits behind it in its group goes with the message.
//
// [Event].WouldHave and [Consumer.Counts] tell what the usual mode would have done. The records are real: what was completed is known
// when the usual mode is switched on, what an attempt left open is settled when the handler succeeds on another delivery, and what is open by
// then is to be settled by people: it may have succeeded while the store did not answer.
//
// # Finding out what a path strips
//
// Bridges, fan-outs and gateways strip attributes silently. A [PathCheck] is one message over the real path that shows whether key,
// tenant and time arrive; [Counts.MissingKeyRatio] tells of those that come without one.
//
// # Failures
//
// A record that cannot be read, while others can, stops nothing: its message waits, then goes back. A handler that panics, or ends
// its goroutine, counts as one with a plain error. A broker that fails is asked again with a back-off, for ever.
// [Consumer.Health] says what is wrong now: [Health.Ready] whether messages can be done, [Health.Live] whether a restart could help. On stop see [Consumer.Run].
package consumer
