package rules_test

import (
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

func storyCases() []stepCase {
	completes := func(res store.Result, ends ...string) rules.Complete {
		return rules.Complete{Owner: "own", Result: &res, StepOutcomes: steps(ends...)}
	}
	found := rules.Resolve{Token: "rec", To: store.StateCompleted, ProviderID: "r1"}
	resolved := with(having(completed(), "pay completed"), func(r *store.Record) {
		r.Result = &store.Result{Omitted: store.OmittedNotKnown}
	})
	return []stepCase{
		{
			"A completion keeps each step's id",
			marked(held, "pay started"), completes(store.Result{}, "pay completed p1"),
			"applied → completed: steps hold completed (h1) + pay completed (p1)",
		},
		{
			"Also that of an unrecorded step", running(store.Rerun), completes(store.Result{}, "pay completed p1"),
			"applied → completed: steps pay completed (p1)",
		},
		{
			"It keeps no id if the result may not be stored", marked(held, "pay started"),
			completes(store.Result{Replay: store.ReplayNever}, "pay completed p1"),
			"applied → completed: steps hold completed + pay completed",
		},
		{
			"It keeps the reason for a decline", marked("pay declined no", "backup started"),
			completes(store.Result{}, "backup completed b1"),
			"applied → completed: steps pay declined (no) + backup completed (b1)",
		},
		{
			"A reconciler stores the id that it found", with(asked("refund started"), ofKind(store.HandlerCall)), found,
			"applied → completed: steps refund completed (r1), attention no more",
		},
		{
			"An operator who completes it vouches for the interrupted step", asked(held, "pay started"),
			operatorResolve(store.StateCompleted),
			"applied → completed: steps hold completed (h1) + pay completed, attention no more",
		},
		{
			"The owner's late completion adds the id", resolved,
			completes(store.Result{Status: 201}, "pay completed p1"),
			"applied → completed: steps pay completed (p1)",
		},
		{
			"A former owner's other id shows a second effect", having(completed(), "pay completed p1"),
			rules.ReleaseClaim{Owner: "former", StepOutcomes: steps("pay completed p2")},
			"lost [effect_by_lost_owner]",
		},
		{
			"The same id shows none", having(completed(), "pay completed p1"),
			rules.ReleaseClaim{Owner: "former", StepOutcomes: steps("pay completed p1")},
			"lost",
		},
		{
			"A completed operation never runs again", having(completed(), held),
			byOverride(rules.ActionAllowRetry), "not allowed: the operation is completed and never runs again",
		},
		{
			"A failed one runs again without its declines", having(failed(), "pay declined no", "backup declined no"),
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
		{"A key without a record is recorded as done", store.Record{Key: key}, imports, "applied → completed"},
		{"So is one whose record has expired", expire(failed()), imports, "applied → completed: attempt 0"},
		{"Not without a name", store.Record{Key: key}, anybody, "not allowed: an import requires an operator name"},
		{"A record that may run again is left alone", retryable(), imports, hasRecord},
		{"So is an unknown one", asked("pay started"), imports, hasRecord},
		{"So is a failed one", failed(), imports, hasRecord},
		{
			"An operator can complete a failed one", failed(), operatorResolve(store.StateCompleted),
			"applied → completed",
		},
		{"A second import changes nothing", imported, imports, hasRecord},
		{"Any request is a duplicate", imported, anyRequest, "skipped"},
		{
			"An operator cannot let it run at once", imported, byOverride(rules.ActionAllowRetry),
			"not allowed: the operation was imported as completed",
		},
		{
			"A wrong import is terminated first", imported, operatorResolve(store.StateTerminated),
			"applied → terminated",
		},
		{"A key can be imported as terminated", store.Record{Key: key}, asTerminated, "applied → terminated"},
		{"That replaces no record either", retryable(), asTerminated, hasRecord},
		{"No request runs then", declined, anyRequest, "terminated"},
		{
			"A retry skips the keys that a lost record may have used", declined, byOverride(rules.ActionAllowRetry),
			"applied → retryable: key epoch 5, may expire",
		},
		{"An operator can complete it", declined, operatorResolve(store.StateCompleted), "applied → completed"},
		{"Any request is then a duplicate", overruled, anyRequest, "skipped"},
	}
}
