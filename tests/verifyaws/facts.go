package main

import "slices"

// allFacts returns the facts in the order in which tests/verifyaws/README.md lists them. IDs are never reused.
func allFacts() []awsFact {
	return slices.Concat(dynamoFacts(), sqsFacts(), fifoFacts(), otherFacts())
}

func dynamoFacts() []awsFact {
	list := []awsFact{
		{id: "A1", name: "one-claim-wins", check: checkOneClaimWins, critical: true},
		{id: "A2", name: "failed-condition-writes-nothing", check: checkFailedConditionWritesNothing, critical: true},
		{id: "A3", name: "failed-condition-returns-item", check: checkFailedConditionReturnsItem, critical: true},
		{id: "A4", name: "absent-brings-none", check: checkFailedConditionOnMissingItem, critical: true},
		{id: "A5", name: "consistent-read", check: checkConsistentRead, critical: true},
		{id: "A6", name: "absent-reads-empty", check: checkGetMissingItem, critical: true},
		{id: "A7", name: "missing-is-false", check: checkMissingAttributeComparesFalse, critical: true},
		{id: "A8", name: "numeric-order", check: checkNumericOrder, critical: true},
		{id: "A9", name: "claim-condition", check: checkClaimCondition, critical: true},
		{id: "A10", name: "put-replaces", check: checkPutReplaces, critical: true},
		{id: "A11", name: "repeat-meets-itself", check: checkSDKRetrySeesOwnWrite, critical: true},
		{id: "A12", name: "date-header", check: checkDateHeader, critical: true},
		{id: "A13", name: "exact-numbers", check: checkNumberRoundTrip, critical: true},
		{id: "A14", name: "exact-texts", check: checkStringRoundTrip, critical: true},
		{id: "A15", name: "empty-values", check: checkEmptyValues, critical: true},
		{id: "A16", name: "item-of-400k", check: checkMaxItemSize},
		{id: "A17", name: "item-too-large", check: checkItemTooLarge, critical: true},
		{id: "A18", name: "units-by-kilobyte", check: checkWriteUnits},
		{id: "A19", name: "nested-sizes", check: checkListAndMapSizeOverhead},
		{id: "A20", noCheckReason: "a rejected write doesn't report its cost; " +
			"it appears only minutes later in the ConsumedWriteCapacityUnits metric"},
		{id: "A21", name: "long-ids", check: checkMaxKeySize},
		{id: "A22", name: "table-as-created", check: checkDescribeTable},
		{id: "A23", name: "create-twice", check: checkCreateTableTwice, critical: true},
		{id: "A24", name: "missing-table", check: checkMissingTable, critical: true},
		{id: "A25", name: "sparse-index", check: checkSparseIndex, critical: true},
		{id: "A26", name: "keys-only", check: checkKeysOnlyIndex, critical: true},
		{id: "A27", noCheckReason: "adding an index to a table takes minutes"},
		{id: "A28", name: "ttl-is-told", check: checkDescribeTTL, critical: true},
		{id: "A29", name: "expired-is-there", check: checkExpiredItemReadable},
		{id: "A30", noCheckReason: "TTL deletion can take days"},
		{id: "A31", noCheckReason: "requires a second role that lacks the permissions"},
		{id: "A32", noCheckReason: "generating enough load to throttle an on-demand table costs money"},
		{id: "A33", name: "reasons-in-order", check: checkTxReasonOrder, critical: true},
		{id: "A34", name: "all-or-nothing", check: checkTxAtomic, critical: true},
		{id: "A35", name: "token-once", check: checkTxTokenIdempotent, critical: true},
		{id: "A36", name: "token-mismatch", check: checkTxTokenMismatch, critical: true},
		{id: "A37", name: "one-action-an-item", check: checkTxOneActionPerItem, critical: true},
		{id: "A38", name: "hundred-actions", check: checkTxMaxActions},
		{id: "A39", noCheckReason: "two calls would have to collide within a millisecond"},
		{id: "A40", name: "each-reason-is-told", check: checkTxReasonPerAction, critical: true},
		{id: "A41", name: "double-units", check: checkTxWriteUnits},
		{id: "A42", name: "too-large-in-transaction", check: checkTxItemTooLarge},
		{id: "A43", name: "bad-credentials", check: checkDynamoBadCredentials},
		{id: "A45", name: "scan-in-segments", check: checkParallelScan, critical: true},
		{id: "A46", name: "page-of-a-megabyte", check: checkScanPageLimit, critical: true},
		{id: "A47", name: "query-in-pages", check: checkQueryPagination, critical: true},
		{id: "A48", name: "index-follows", check: checkIndexFollowsWrites, critical: true},
		{id: "A49", name: "delete-on-condition", check: checkConditionalDelete, critical: true},
		{id: "A50", name: "batch-of-25", check: checkBatchWrite, critical: true},
		{id: "A141", noCheckReason: "adding an index to a table takes minutes"},
		{id: "A143", noCheckReason: "matters only if DescribeTable fails, and requires a different key schema"},
		{id: "A144", name: "nil-value-in-transaction", check: checkTxNilValue},
		{id: "A145", noCheckReason: "requires a KMS key, and a disabled key takes minutes to have an effect"},
		{id: "A146", noCheckReason: "requires a KMS key or a second region, and can take over an hour"},
		{id: "A147", name: "ttl-once-active", check: checkDescribeTTLOnceActive},
	}
	return wrapChecksToWaitForTable(list)
}

func wrapChecksToWaitForTable(list []awsFact) []awsFact {
	for i := range list {
		if list[i].check != nil {
			list[i].check = awaitTableBeforeCheck(list[i].check)
			list[i].table = true
		}
	}
	return list
}

func sqsFacts() []awsFact {
	return []awsFact{
		{id: "A51", name: "only-what-is-asked", check: checkOnlyRequestedAttributes, critical: true},
		{id: "A52", name: "exact-messages", check: checkMessageRoundTrip, critical: true},
		{id: "A53", name: "stable-identity", check: checkRedeliveryKeepsID, critical: true},
		{id: "A54", name: "hidden-as-asked", check: checkReceiveVisibilityTimeout, critical: true},
		{id: "A55", name: "extended", check: checkChangeVisibility, critical: true},
		{id: "A56", name: "given-back", check: checkZeroVisibility, critical: true},
		{id: "A57", name: "twelve-hours-in-all", check: checkMaxTotalVisibility},
		{id: "A58", name: "beyond-twelve-hours", check: checkMaxReceiveVisibility},
		{id: "A59", noCheckReason: "would take 12 hours"},
		{id: "A60", name: "no-handle", check: checkMalformedHandle},
		{id: "A61", name: "hidden-after-delete", check: checkVisibilityAfterDelete},
		{id: "A62", name: "hidden-after-expiry", check: checkVisibilityAfterExpiry},
		{id: "A63", name: "deleted-twice", check: checkDeleteTwice},
		{id: "A64", name: "deleted-after-expiry", check: checkDeleteAfterExpiry},
		{id: "A65", name: "stale-handle", check: checkStaleHandle},
		{id: "A66", name: "deletes-in-part", check: checkPartialDeleteBatch, critical: true},
		{id: "A67", name: "hides-in-part", check: checkPartialVisibilityBatch, critical: true},
		{id: "A68", name: "batch-rules", check: checkBatchLimits},
		{id: "A69", name: "waits-when-empty", check: checkLongPollWaits},
		{id: "A70", name: "wakes-for-sent", check: checkLongPollWakesOnSend},
		{id: "A71", name: "wakes-for-expired", check: checkLongPollWakesOnExpiry},
		{id: "A72", name: "poll-limits", check: checkPollLimits},
		{id: "A73", noCheckReason: "if this is false, the only cost is an unnecessary wait at shutdown"},
		{id: "A74", name: "mebibyte", check: checkMaxMessageSize},
		{id: "A75", name: "attributes-take-room", check: checkAttributesCountTowardSize},
		{id: "A76", name: "trace-header", check: checkTraceHeader},
		{id: "A77", name: "ten-attributes", check: checkMaxAttributes},
		{id: "A78", name: "nothing-empty", check: checkEmptyMessageRejected},
		{id: "A79", name: "allowed-characters", check: checkAllowedCharacters},
		{id: "A80", name: "group-on-standard", check: checkGroupOnStandardQueue},
		{id: "A81", name: "settings-are-told", check: checkQueueAttributes, critical: true},
		{id: "A82", name: "policy-is-told", check: checkRedrivePolicy, critical: true},
		{id: "A83", name: "address-of-queue", check: checkQueueURLFromARN},
		{id: "A84", name: "missing-queue", check: checkMissingQueue, critical: true},
		{id: "A85", name: "moved-as-it-was", check: checkDLQKeepsMessage, critical: true},
		{id: "A86", name: "moved-keeps-time", check: checkDLQKeepsSentTimestamp, critical: true},
		{id: "A87", noCheckReason: "the minimum retention period is a minute, and deletion is not immediate"},
		{id: "A88", name: "redrive-is-new", check: checkRedriveAssignsNewID, critical: true},
		{id: "A89", name: "same-kind-of-dead", check: checkDLQTypeMustMatch},
		{id: "A90", noCheckReason: "duplicates are rare and cannot be triggered on demand"},
		{id: "A91", noCheckReason: "requires 120,000 messages in flight"},
		{id: "A92", noCheckReason: "requires a second role that lacks the permissions"},
		{id: "A93", name: "bad-credentials-for-sqs", check: checkSQSBadCredentials},
		{id: "A94", noCheckReason: "the minimum retention period is a minute, and deletion is not immediate"},
		{id: "A96", name: "sends-ten", check: checkSendBatch, critical: true},
		{id: "A97", name: "batch-too-long", check: checkBatchPayloadLimit},
		{id: "A98", name: "messages-are-counted", check: checkMessageCounts, critical: true},
		{id: "A142", name: "moved-names-source", check: checkDLQReportsSourceQueue, critical: true},
	}
}

func fifoFacts() []awsFact {
	return []awsFact{
		{id: "A101", name: "group-in-order", check: checkGroupOrder, critical: true},
		{id: "A102", name: "group-waits", check: checkInFlightBlocksGroup, critical: true},
		{id: "A103", name: "back-in-order", check: checkOrderAfterNack, critical: true},
		{id: "A104", name: "delayed-head", check: checkDelayedHeadBlocksGroup, critical: true},
		{id: "A105", name: "stale-on-fifo", check: checkFIFOStaleHandle},
		{id: "A106", name: "expired-on-fifo", check: checkFIFODeleteAfterExpiry},
		{id: "A107", name: "fifo-attributes", check: checkFIFOAttributes, critical: true},
		{id: "A108", name: "group-needed", check: checkFIFORequiresGroup},
		{id: "A109", name: "sent-once", check: checkFIFODedup, critical: true},
		{id: "A110", noCheckReason: "would take five minutes"},
		{id: "A111", name: "dedup-in-queue", check: checkFIFODedupAcrossGroups, critical: true},
		{id: "A112", name: "dedup-in-group", check: checkFIFODedupPerGroup, critical: true},
		{id: "A113", name: "dedup-by-content", check: checkDedupByContent, critical: true},
		{id: "A114", name: "ids-of-128", check: checkFIFOMaxIDLength},
		{id: "A115", name: "moved-in-group", check: checkDLQKeepsGroup, critical: true},
		{id: "A116", name: "moved-by-own-id", check: checkDLQReplacesDedupID, critical: true},
		{id: "A117", name: "redrive-on-fifo", check: checkFIFORedrive, critical: true},
		{id: "A118", noCheckReason: "the minimum retention period is a minute, " +
			"and no attribute is documented to show the new time"},
		{id: "A119", name: "attempt-repeated", check: checkReceiveAttemptID},
		{id: "A120", noCheckReason: "requires 120,000 messages in flight"},
		{id: "A121", name: "fifo-by-name", check: checkFIFONameSuffix, critical: true},
		{id: "A122", noCheckReason: "claimonce is correct with either behavior"},
	}
}

func otherFacts() []awsFact {
	return []awsFact{
		{id: "A131", noCheckReason: "requires an SNS topic, which this program does not create"},
		{id: "A132", noCheckReason: "requires an SNS topic, which this program does not create"},
		{id: "A133", noCheckReason: "requires an SNS topic, which this program does not create"},
	}
}
