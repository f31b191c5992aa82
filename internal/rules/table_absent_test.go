package rules_test

// absentCells returns the transition table's rows for absent and expired records.
func absentCells() []row {
	return []row{
		{
			name: "absent",
			cells: []cell{
				{
					"claim",
					"claimed → in_progress: fingerprint v1:a, mode no_rerun, owner new, fence, attempt 1, " +
						"lease +1m, heartbeat now, window 168h, first attempt now, new record",
				},
				{
					"claim other",
					"claimed → in_progress: fingerprint v1:b, mode no_rerun, owner new, fence, attempt 1, " +
						"lease +1m, heartbeat now, window 168h, first attempt now, new record",
				},
				{
					"claim own",
					"claimed → in_progress: fingerprint v1:a, mode no_rerun, owner own, fence, attempt 1, " +
						"lease +1m, heartbeat now, window 168h, first attempt now, new record",
				},
				{
					"claim older",
					"claimed → in_progress: fingerprint v2:a, mode no_rerun, owner new, fence, attempt 1, " +
						"lease +1m, heartbeat now, window 168h, first attempt now, new record",
				},
				{
					"renewals; former owners; failures; releases; withdrawn, revision expected; withdrawn, " +
						"other revision; mark_unknown; mark_unknown drain",
					"lost",
				},
				{"complete; complete stranger", "lost [effect_by_lost_owner]"},
				{
					"withdrawn, absence expected",
					"applied → retryable: fingerprint v1:a, mode no_rerun, owner lost, fence, reason withdrawn, " +
						"heartbeat now, window 168h, listed +24h, new record, expires +168h0m5s",
				},
				{"reconciliations; resolutions; operator's resolutions; overrides", "not_allowed"},
			},
		},
		{
			name: "expired, was completed",
			cells: []cell{
				{
					"claim",
					"claimed → in_progress: mode no_rerun, owner new, fence, no result, lease +1m, heartbeat now, " +
						"first attempt now, new record, expires never",
				},
				{
					"claim other",
					"claimed → in_progress: fingerprint v1:b, mode no_rerun, owner new, fence, no result, " +
						"lease +1m, heartbeat now, first attempt now, new record, expires never",
				},
				{
					"claim own",
					"claimed → in_progress: mode no_rerun, fence, no result, lease +1m, heartbeat now, " +
						"first attempt now, new record, expires never",
				},
				{
					"claim older",
					"claimed → in_progress: fingerprint v2:a, mode no_rerun, owner new, fence, no result, " +
						"lease +1m, heartbeat now, first attempt now, new record, expires never",
				},
				{"renewals; former owners; failures; releases; withdrawn, other revision; mark_unknown; " +
					"mark_unknown drain", "lost"},
				{"complete", "repeated"},
				{"complete stranger", "lost [effect_by_lost_owner]"},
				{
					"withdrawn, absence expected",
					"applied → retryable: mode no_rerun, owner lost, fence, attempt 0, no result, reason withdrawn, " +
						"lease never, heartbeat now, listed +24h, first attempt never, new record, expires +168h0m5s",
				},
				{"withdrawn, revision expected", "applied → completed"},
				{"reconciliations; resolutions; operator's resolutions; overrides", "not_allowed"},
			},
		},
		{
			name: "expired, was failed", like: "expired, was completed",
			cells: []cell{
				{
					"claim",
					"claimed → in_progress: mode no_rerun, owner new, fence, no reason, lease +1m, heartbeat now, " +
						"first attempt now, new record, expires never",
				},
				{
					"claim other",
					"claimed → in_progress: fingerprint v1:b, mode no_rerun, owner new, fence, no reason, " +
						"lease +1m, heartbeat now, first attempt now, new record, expires never",
				},
				{
					"claim own",
					"claimed → in_progress: mode no_rerun, fence, no reason, lease +1m, heartbeat now, " +
						"first attempt now, new record, expires never",
				},
				{
					"claim older",
					"claimed → in_progress: fingerprint v2:a, mode no_rerun, owner new, fence, no reason, " +
						"lease +1m, heartbeat now, first attempt now, new record, expires never",
				},
				{"complete", "lost [effect_by_lost_owner]"},
				{"failures", "repeated"},
				{
					"withdrawn, absence expected",
					"applied → retryable: mode no_rerun, owner lost, fence, attempt 0, reason withdrawn, " +
						"lease never, " +
						"heartbeat now, listed +24h, first attempt never, new record, expires +168h0m5s",
				},
				{"withdrawn, revision expected", "applied → failed"},
			},
		},
		{
			name: "expired, was terminated", like: "expired, was failed",
			cells: []cell{
				{"withdrawn, revision expected", "applied → terminated"},
			},
		},
		{
			name: "expired, was retryable", like: "expired, was completed",
			cells: []cell{
				{
					"claim",
					"claimed → in_progress: mode no_rerun, owner new, fence, no reason, lease +1m, heartbeat now, " +
						"listed never, first attempt now, new record, expires never",
				},
				{
					"claim other",
					"claimed → in_progress: fingerprint v1:b, mode no_rerun, owner new, fence, no reason, " +
						"lease +1m, heartbeat now, listed never, first attempt now, new record, expires never",
				},
				{
					"claim own",
					"claimed → in_progress: mode no_rerun, fence, no reason, lease +1m, heartbeat now, listed never, " +
						"first attempt now, new record, expires never",
				},
				{
					"claim older",
					"claimed → in_progress: fingerprint v2:a, mode no_rerun, owner new, fence, no reason, " +
						"lease +1m, heartbeat now, listed never, first attempt now, new record, expires never",
				},
				{"complete", "lost [effect_by_lost_owner]"},
				{
					"withdrawn, absence expected",
					"applied → retryable: mode no_rerun, owner lost, fence, attempt 0, reason withdrawn, " +
						"lease never, " +
						"heartbeat now, listed +24h, first attempt never, new record, expires +168h0m5s",
				},
				{"withdrawn, revision expected", "applied → retryable"},
			},
		},
	}
}
