package rules_test

// endedCells are the cells of completed and failed records.
func endedCells() []row {
	return []row{
		{
			name: "completed",
			cells: []cell{
				{"claim; claim own; claim older", "replay"},
				{"claim other", "mismatch"},
				{
					"beats; renew stranger; begin stranger; fail stranger; release stranger; suspect stranger; " +
						"dispatched stranger; failures; releases; withdrawn, absence expected; withdrawn, " +
						"other revision; suspect; suspect drain",
					"lost",
				},
				{"dispatched", "lost"},
				{"complete", "repeated"},
				{"complete stranger", "lost [effect by lost owner]"},
				{"dispatched before", "repeated"},
				{"withdrawn, revision expected", "applied → completed"},
				{"takes; answers; operator's answers; override dismiss", "not_allowed"},
				{
					"override allow-retry",
					"applied → retryable: owner ops, attempt 0, key epoch 1, reply epoch 1, no result, reason " +
						"looked, doubtful, listed +24h, first attempt never, expires never",
				},
				{
					"override forget",
					"applied → retryable: no fingerprint, owner ops, attempt 0, key epoch 1, reply epoch 1, no " +
						"result, reason looked, doubtful, listed +24h, first attempt never, expires never",
				},
			},
		},
		{
			name: "completed, past its expiry by less than the margin", like: "completed",
		},
		{
			name: "completed, messages to send", like: "completed",
			cells: []cell{
				{"dispatched", "applied → completed: sent now, expires +168h0m5s"},
				{"dispatched before", "lost"},
				{"override dismiss", "applied → completed: sent now, expires +168h0m5s"},
				{
					"override allow-retry",
					"applied → retryable: owner ops, attempt 0, key epoch 1, reply epoch 2, no result, reason " +
						"looked, none to send, doubtful, listed +24h, first attempt never",
				},
				{
					"override forget",
					"applied → retryable: no fingerprint, owner ops, attempt 0, key epoch 1, reply epoch 2, no " +
						"result, reason looked, none to send, doubtful, listed +24h, first attempt never",
				},
			},
		},
		{
			name: "completed, messages sent", like: "completed, messages to send",
			cells: []cell{
				{"dispatched", "repeated"},
				{"override dismiss", "not_allowed"},
				{
					"override allow-retry",
					"applied → retryable: owner ops, attempt 0, key epoch 1, reply epoch 2, no result, reason " +
						"looked, none to send, sent never, doubtful, listed +24h, first attempt never, expires never",
				},
				{
					"override forget",
					"applied → retryable: no fingerprint, owner ops, attempt 0, key epoch 1, reply epoch 2, no " +
						"result, reason looked, none to send, sent never, doubtful, listed +24h, first attempt " +
						"never, expires never",
				},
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
			cells: []cell{
				{
					"override allow-retry",
					"applied → retryable: owner ops, attempt 0, key epoch 1, reply epoch 1, no result, " +
						"reason looked, " +
						"doubtful, listed +24h, first attempt never",
				},
				{
					"override forget",
					"applied → retryable: no fingerprint, owner ops, attempt 0, key epoch 1, reply epoch 1, " +
						"no result, reason looked, doubtful, listed +24h, first attempt never",
				},
			},
		},
		{
			name: "failed", like: "completed",
			cells: []cell{
				{"claim; claim own; claim older", "failed"},
				{"complete", "applied → completed: result 201, no reason, expires +168h0m5s [contradicted]"},
				{"operator completed", "applied → completed: owner ops, result 201, no reason, expires +168h0m5s"},
				{"failures", "repeated"},
				{"dispatched before", "lost"},
				{"withdrawn, revision expected", "applied → failed"},
				{
					"override allow-retry",
					"applied → retryable: owner ops, attempt 0, key epoch 1, reply epoch 1, reason looked, " +
						"listed +24h, first attempt never, expires +168h0m5s",
				},
				{
					"override forget",
					"applied → retryable: no fingerprint, owner ops, attempt 0, key epoch 1, reply epoch 1, " +
						"reason looked, listed +24h, first attempt never, expires +168h0m5s",
				},
			},
		},
	}
}
