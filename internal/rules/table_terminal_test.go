package rules_test

import (
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

func historyCases() []stepCase {
	completes := func(res store.Result, ends ...string) rules.Complete {
		return rules.Complete{Owner: "own", Result: &res, StepOutcomes: steps(ends...)}
	}
	found := rules.Resolve{Token: "rec", To: store.StateCompleted, ProviderID: "r1"}
	resolved := with(having(completed(), "pay completed"), func(r *store.Record) {
		r.Result = &store.Result{Omitted: store.OmittedNotKnown}
	})
	return []stepCase{
		{
			"A completion keeps each step's provider ID",
			active(held, "pay started"), completes(store.Result{}, "pay completed p1"),
			"applied → completed: steps hold completed (h1) + pay completed (p1)",
		},
		{
			"A completion keeps the provider ID of a step whose start was not recorded",
			running(store.Rerun), completes(store.Result{}, "pay completed p1"),
			"applied → completed: steps pay completed (p1)",
		},
		{
			"A completion drops provider IDs if the result must not be stored", active(held, "pay started"),
			completes(store.Result{Replay: store.ReplayNever}, "pay completed p1"),
			"applied → completed: steps hold completed + pay completed",
		},
		{
			"A completion keeps the reason for a decline", active("pay declined no", "backup started"),
			completes(store.Result{}, "backup completed b1"),
			"applied → completed: steps pay declined (no) + backup completed (b1)",
		},
		{
			"A reconciler stores the provider ID that it found",
			with(inLookup("refund started"), ofKind(store.HandlerCall)), found,
			"applied → completed: steps refund completed (r1), attention no more",
		},
		{
			"An operator's completion also completes the interrupted step", inLookup(held, "pay started"),
			operatorResolve(store.StateCompleted),
			"applied → completed: steps hold completed (h1) + pay completed, attention no more",
		},
		{
			"The owner's late completion adds the provider ID", resolved,
			completes(store.Result{Status: 201}, "pay completed p1"),
			"applied → completed: steps pay completed (p1)",
		},
		{
			"A different provider ID from a former owner indicates a duplicate effect",
			having(completed(), "pay completed p1"),
			rules.ReleaseClaim{Owner: "former", StepOutcomes: steps("pay completed p2")},
			"lost [effect_by_lost_owner]",
		},
		{
			"The same provider ID from a former owner is not an incident", having(completed(), "pay completed p1"),
			rules.ReleaseClaim{Owner: "former", StepOutcomes: steps("pay completed p1")},
			"lost",
		},
		{
			"A completed operation never runs again", having(completed(), held),
			byOverride(rules.ActionAllowRetry), "not allowed: the operation is completed and never runs again",
		},
		{
			"Retrying a failed operation clears its declined steps",
			having(failed(), "pay declined no", "backup declined no"),
			byOverride(rules.ActionAllowRetry),
			"applied → retryable: attempt 0, key epoch 1, steps cleared, may expire",
		},
	}
}

func importCases() []stepCase {
	imports := byOverride(rules.ActionImport)
	imported := *startState{}.rules().Apply(&store.Record{Key: key}, imports, ago(lease)).Next
	anybody := imports
	anybody.Operator = ""
	asTerminated := imports
	asTerminated.Terminated = true
	declined := *startState{}.rules().Apply(&store.Record{Key: key}, asTerminated, ago(lease)).Next
	overruled := *startState{}.rules().Apply(&declined, operatorResolve(store.StateCompleted), ago(lease)).Next
	anyRequest := rules.Claim{Owner: "new", Fingerprint: requestB}
	const hasRecord = "not allowed: the key already has a record"
	return []stepCase{
		{"A key without a record is imported as completed", store.Record{Key: key}, imports, "applied → completed"},
		{"A key with an expired record can be imported", expire(failed()), imports, "applied → completed: attempt 0"},
		{
			"An import requires an operator name",
			store.Record{Key: key},
			anybody, "not allowed: an import requires an operator name",
		},
		{"An import does not overwrite a retryable record", retryable(), imports, hasRecord},
		{"An import does not overwrite an unknown outcome", inLookup("pay started"), imports, hasRecord},
		{"An import does not overwrite a failed record", failed(), imports, hasRecord},
		{
			"An operator can complete a failed record", failed(), operatorResolve(store.StateCompleted),
			"applied → completed",
		},
		{"A second import changes nothing", imported, imports, hasRecord},
		{"Any request for an imported key is a duplicate", imported, anyRequest, "skipped"},
		{
			"A key imported as completed cannot be retried directly", imported, byOverride(rules.ActionAllowRetry),
			"not allowed: the operation was imported as completed",
		},
		{
			"A mistaken import can be terminated", imported, operatorResolve(store.StateTerminated),
			"applied → terminated",
		},
		{"A key can be imported as terminated", store.Record{Key: key}, asTerminated, "applied → terminated"},
		{"Importing as terminated does not overwrite a record", retryable(), asTerminated, hasRecord},
		{"A key imported as terminated does not run", declined, anyRequest, "terminated"},
		{
			"A retry skips the keys that a lost record may have used", declined, byOverride(rules.ActionAllowRetry),
			"applied → retryable: key epoch 5, may expire",
		},
		{
			"An operator can complete a key imported as terminated",
			declined, operatorResolve(store.StateCompleted), "applied → completed",
		},
		{"Once an operator completes an imported key, any request is a duplicate", overruled, anyRequest, "skipped"},
	}
}
