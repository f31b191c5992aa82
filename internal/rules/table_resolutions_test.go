package rules_test

import (
	"strings"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

func resolveCases() []stepCase {
	happened := func(e rules.Resolve, id string) rules.Resolve {
		e.StepTookEffect, e.ProviderID = true, id
		return e
	}
	notFound, no := rules.Resolve{Token: "rec", To: store.StateRetryable}, operatorResolve(store.StateRetryable)
	voided := func(to store.State) rules.Resolve { return rules.Resolve{Token: "rec", To: to, Voided: true} }
	paying := asked(held, "pay started")
	rejected := with(having(unknown(store.RerunUnlessStarted), "pay unknown no"), func(r *store.Record) {
		r.Attention.Reasons |= store.AttentionDeclined
	})
	const paid = "applied → retryable: attempt 0, steps hold completed (h1) + pay completed (p1)"
	const noStep = "not allowed: no step was interrupted"
	return []stepCase{
		{
			"A reconciler's \"happened\" finishes the step, and gives the attempt back",
			paying, happened(notFound, "p1"), paid,
		},
		{"So does an operator's", paying, happened(no, "p1"), paid},
		{
			"An operator may also complete a step of a retryable record, which stays listed",
			having(retryable(), held, "pay unknown"), happened(no, "p1"), paid + ", not doubtful, attention unknown",
		},
		{"\"Happened\" needs an interrupted step", asked(held), happened(no, "p1"), noStep},
		{"It cannot complete the operation", paying, happened(operatorResolve(store.StateCompleted), "p1"), noStep},
		{
			"The provider's id is limited", paying, happened(no, strings.Repeat("x", rules.MaxProviderIDBytes+1)),
			"not allowed: the provider's id is longer than 256 bytes",
		},
		{
			"After a lookup, a step that was not found stays in doubt", paying, notFound,
			"applied → retryable: steps hold completed (h1) + pay unknown, doubt resolved",
		},
		{
			"After a void, it was not started",
			paying, voided(store.StateRetryable), "applied → retryable: steps hold completed (h1)",
		},
		{
			"A reconciler cannot fail a partially completed operation",
			paying, voided(store.StateFailed), "not allowed: a step has taken effect",
		},
		{
			"An operator can terminate it, and the completed steps stay", paying,
			operatorResolve(store.StateTerminated),
			"applied → terminated: steps hold completed (h1) + pay not_started, attention no more",
		},
		{
			"No reconciler takes a step that was rejected after an attempt in doubt", rejected,
			rules.BeginReconcile{Token: "new", Lease: time.Minute},
			"not allowed: the operation was declined after an unknown outcome",
		},
		{
			"If an operator says that it did not happen, the rejection becomes a decline", rejected, no,
			"applied → retryable: attempt 0, steps pay declined (no), not doubtful, attention unknown",
		},
		{
			"The same holds for a retryable record", having(retryable(), "pay unknown no"), no,
			"applied → retryable: attempt 0, steps pay declined (no), not doubtful, attention unknown",
		},
		{
			"If an operator says that it happened, the step is completed", rejected, happened(no, "p1"),
			"applied → retryable: attempt 0, steps pay completed (p1), not doubtful, attention unknown",
		},
		{
			"If no lookup is possible, a begin_reconcile only lists the record, and changes no key",
			having(leaseExpired(store.RerunUnlessStarted), "pay started"),
			rules.BeginReconcile{VoidsKeys: true},
			"applied → unknown: attention unknown [lease_expired]",
		},
		{
			"A reconciler's resolution never makes a decline", asked("pay unknown no"), notFound,
			"applied → retryable: doubt resolved",
		},
	}
}

func overrideCases() []stepCase {
	allowRetry := byOverride(rules.ActionAllowRetry)
	return []stepCase{
		{
			"An allowed retry keeps the completed steps",
			having(retryable(), held), allowRetry, "applied → retryable: attempt 0, key epoch 1",
		},
		{
			"It keeps the key of an interrupted step", asked(held, "pay started"), allowRetry,
			"applied → retryable: attempt 0, steps hold completed (h1) + pay unknown, doubt resolved",
		},
		{
			"It lets a declined last step run again", having(retryable(), held, "pay declined no"), allowRetry,
			"applied → retryable: attempt 0, key epoch 1, steps hold completed (h1)",
		},
		{
			"It keeps a decline that was compensated", having(retryable(), "pay declined no", "undo completed u1"),
			allowRetry, "applied → retryable: attempt 0, key epoch 1",
		},
		{
			"It keeps a decline whose compensation is in doubt",
			having(retryable(), "pay declined no", "undo unknown"),
			allowRetry, "applied → retryable: attempt 0, doubt resolved",
		},
	}
}

func labelCases() []stepCase {
	amount := func(value string) map[string]string { return map[string]string{"amount": value} }
	labelled := func(r *store.Record) { r.Labels = amount("12.00") }
	waiting, runs := with(retryable(), labelled), with(marked(), labelled)
	return []stepCase{
		{
			"A claim stores its labels",
			store.Record{Key: key},
			newClaim(amount("12.00")), "claimed → in_progress: attempt 1, labels 12.00",
		},
		{"A later claim replaces them", waiting, newClaim(amount("12")), "claimed → in_progress: attempt 2, labels 12"},
		{"A claim without labels keeps them", waiting, newClaim(nil), "claimed → in_progress: attempt 2"},
		{"An unknown record keeps them", runs, rules.MarkUnknown{Owner: "own"}, "applied → unknown: attention unknown"},
		{
			"A completion keeps them",
			with(running(store.Rerun), labelled),
			rules.Complete{Owner: "own"},
			"applied → completed",
		},
		{"A failure keeps them", runs, rules.FailPermanently{Owner: "own"}, "applied → failed"},
		{
			"So does an allowed retry", with(failed(), labelled), byOverride(rules.ActionAllowRetry),
			"applied → retryable: attempt 0, key epoch 1, may expire",
		},
	}
}

func byOverride(a rules.OverrideAction) rules.OperatorOverride {
	return rules.OperatorOverride{Action: a, Operator: "ann", NewOwner: "ops"}
}
