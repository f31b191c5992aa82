package consumer

import (
	"time"

	"github.com/claimonce/claimonce/internal/rules"
)

// An ordered message waits out MaxSearchLag like any other, but it blocks its group meanwhile, so the waits of a group
// add up. This file decides when that needs a page, and when one payment has blocked its group for long enough.

// blocksGroup reports whether later messages would have to wait while this one's outcome is unknown.
func (t *deliveryTask) blocksGroup() bool {
	return t.Message.Group != "" && !t.route.cfg.DeadLetterUnknownInGroup && !t.HasRetryTopic()
}

// isGroupBehind reports whether the message is waiting for the search, although it is more than two waits old already.
// One or two lost responses in a group are routine, but a group that loses more than one in each wait never catches up.
func (p policy) isGroupBehind(f facts) bool {
	const maxWaits = 2
	// Most outcomes are settled by their first lookup, so wait for it unless the message will not return after it.
	if !f.blocksGroup || f.untilResend == 0 || !rules.IsHeld(f.record) && !f.sleepsUntilResend() {
		return false
	}
	return f.queuedFor > maxWaits*(f.record.Recovery.MaxLatency+p.maxSearchLag)
}

// hasBlockedGroupTooLong reports whether the message seems to be a payment that always fails. Otherwise it would block
// its group for another MaxSearchLag after each of its attempts, which takes days. Neither limit is enough by itself,
// because an outage uses up attempts too, and a long MaxSearchLag takes hours.
func (f facts) hasBlockedGroupTooLong() bool {
	const minAttempts, minAge = 3, 6 * time.Hour
	return f.blocksGroup && rules.IsHeld(f.record) && f.record.Retry.Attempt >= minAttempts && f.ageAtClaim >= minAge
}
