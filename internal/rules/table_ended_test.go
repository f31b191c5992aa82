package rules_test

// endedCells returns the transition table's rows for terminal records.
func endedCells() []row {
	return []row{
		{
			name: "completed",
			cells: []cell{
				{"claim; claim own; claim older", "skipped"},
				{"claim other", "key_reuse"},
				{
					"renewals; renew stranger; start_step stranger; fail stranger; release stranger; " +
						"mark_unknown stranger; " +
						"mark_sent stranger; failures; releases; withdrawn, absence expected; withdrawn, " +
						"other revision; mark_unknown; mark_unknown drain",
					"lost",
				},
				{"mark_sent", "repeated"},
				{"complete", "repeated"},
				{"complete stranger", "lost [effect_by_lost_owner]"},
				{"withdrawn, revision expected", "applied → completed"},
				{"reconciliations; resolutions; operator's resolutions; overrides", "not_allowed"},
			},
		},
		{
			name: "completed, past its expiry by less than the margin", like: "completed",
		},
		{
			name: "completed, messages to send", like: "completed",
			cells: []cell{
				{"mark_sent", "applied → completed: sent now, expires +168h0m5s"},
				{"override drop-messages", "applied → completed: sent now, expires +168h0m5s"},
			},
		},
		{
			name: "completed, messages sent", like: "completed, messages to send",
			cells: []cell{
				{"mark_sent", "repeated"},
				{"override drop-messages", "not_allowed"},
			},
		},
		{
			name: "completed by somebody who did not know its result", like: "completed",
			cells: []cell{
				{"complete", "applied → completed: result 201, expires +168h0m5s"},
			},
		},
		{
			name: "completed, generation raised", like: "completed",
		},
		{
			name: "failed", like: "completed",
			cells: []cell{
				{"claim; claim own; claim older", "failed"},
				{"complete", "applied → completed: result 201, no reason, expires +168h0m5s [contradicted]"},
				{"operator completed", "applied → completed: owner ops, result 201, no reason, expires +168h0m5s"},
				{"operator terminated", "applied → terminated: owner ops, reason looked, expires +168h0m5s"},
				{"failures", "repeated"},
				{"mark_sent", "lost"},
				{"withdrawn, revision expected", "applied → failed"},
				{
					"override allow-retry",
					"applied → retryable: owner ops, attempt 0, key epoch 1, restarts 1, reason looked, listed +24h, " +
						"first attempt never, expires +168h0m5s",
				},
			},
		},
		{
			name: "terminated", like: "failed",
			cells: []cell{
				{"claim; claim own; claim older", "terminated"},
				{"operator terminated", "not_allowed"},
				{"withdrawn, revision expected", "applied → terminated"},
			},
		},
		{
			name: "terminated, partially completed", like: "terminated",
			cells: []cell{
				{
					"override allow-retry",
					"applied → retryable: owner ops, attempt 0, key epoch 1, restarts 1, reason looked, listed +24h, " +
						"first attempt never, expires never",
				},
			},
		},
		{
			name: "terminated, a Job that may have had an effect", like: "terminated",
			cells: []cell{
				{"complete", "applied → completed: result 201, no reason, no code, expires +168h0m5s [contradicted]"},
				{
					"operator completed",
					"applied → completed: owner ops, result 201, no reason, no code, expires +168h0m5s",
				},
				{
					"override allow-retry",
					"applied → retryable: owner ops, attempt 0, restarts 1, reason looked, no code, doubt resolved, " +
						"listed +24h, first attempt never, expires +168h0m5s",
				},
			},
		},
	}
}

// importedCells returns the transition table's rows for imported records, which no request has claimed.
func importedCells() []row {
	return []row{
		{
			name: "completed by an import", like: "completed",
			cells: []cell{
				{"claim other", "skipped"},
				{"complete", "lost [effect_by_lost_owner]"},
				{"mark_sent", "lost"},
				{"operator terminated", "applied → terminated: reason looked, expires +168h0m5s"},
			},
		},
		{
			name: "terminated by an import", like: "completed by an import",
			cells: []cell{
				{"claim; claim other; claim own; claim older", "terminated"},
				{"withdrawn, revision expected", "applied → terminated"},
				{"operator terminated", "not_allowed"},
				{"operator completed", "applied → completed: result 201, no reason, expires +168h0m5s"},
				{
					"override allow-retry",
					"applied → retryable: key epoch 5, restarts 1, reason looked, listed +24h, expires +168h0m5s",
				},
			},
		},
		{
			name: "retryable after an import", like: "terminated by an import",
			cells: []cell{
				{
					"claim",
					"claimed → in_progress: fingerprint v1:a, not imported, mode no_rerun, owner new, fence, " +
						"attempt 1, no reason, lease +1m, heartbeat now, listed never, " +
						"first attempt now, expires never",
				},
				{
					"claim other",
					"claimed → in_progress: fingerprint v1:b, not imported, mode no_rerun, owner new, fence, " +
						"attempt 1, no reason, lease +1m, heartbeat now, listed never, " +
						"first attempt now, expires never",
				},
				{
					"claim own",
					"claimed → in_progress: fingerprint v1:a, not imported, mode no_rerun, owner own, fence, " +
						"attempt 1, no reason, lease +1m, heartbeat now, listed never, " +
						"first attempt now, expires never",
				},
				{
					"claim older",
					"claimed → in_progress: fingerprint v2:a, not imported, mode no_rerun, owner new, fence, " +
						"attempt 1, no reason, lease +1m, heartbeat now, listed never, " +
						"first attempt now, expires never",
				},
				{"withdrawn, revision expected", "applied → retryable"},
				{"operator terminated", "applied → terminated: reason looked, listed never, expires +168h0m5s"},
				{"operator completed", "applied → completed: result 201, no reason, listed never, expires +168h0m5s"},
				{
					"override allow-retry",
					"applied → retryable: key epoch 6, restarts 2, reason looked, listed +24h, expires +168h0m5s",
				},
			},
		},
	}
}
