package main

import (
	"fmt"
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

// advice says in words what a record means for whoever is woken by it, and what can be done.
func advice(rec dedupe.Record, rules dedupe.Rules, now time.Time) string {
	id := quoted([]string{rec.Key.StoreID()})
	switch rec.State {
	case dedupe.StateUnknown:
		return unknownAdvice(rec, id)
	case dedupe.StateInProgress:
		if end := rec.LockedUntil.Add(rules.SkewMargin); !now.After(end) {
			return "Its worker is presumed alive until " + moment(now, end) + " and renews that while it runs. There is nothing to do."
		}
		return "Its worker is gone. The next delivery of its message, or a reconciler, decides what becomes of it; if neither comes, ask the provider and settle it:\n" + choices(id)
	case dedupe.StateReleased:
		return releasedAdvice(rec, id, now)
	case dedupe.StateCompleted:
		if rec.Undispatched() {
			return "It took effect, but its messages are not sent yet: the next delivery of its own message, or a reconciler, sends them. If you sent them by hand:\n" +
				fmt.Sprintf("  claimonce dismiss %s --reason '…'", id)
		}
		return "It took effect. Duplicates are answered from the record; nothing runs again."
	case dedupe.StateFailed:
		return "It ended without an effect, and duplicates get the failure. To let it run after all:\n" + anew(rec.Key, id)
	case dedupe.StateAbsent:
	}
	return ""
}

// anew names first what does all in one step.
func anew(key dedupe.Key, id string) string {
	return fmt.Sprintf("  its message is a dead letter: %s --failed --reason '…' --apply\n"+
		"  somebody sends it again:      claimonce release %s --reason '…' --resend 'who sends it'", redriveOf(key), id)
}

// onKafka is for whoever has no queue to name: a record does not say where its message came from.
const onKafka = "  (on Kafka with --brokers, --topic and --dead-letters in place of --queue)\n"

// redriveOf is the command that shows what would come of an operation's dead letter. Where the queue is nobody here knows.
func redriveOf(key dedupe.Key) string {
	args := []string{"claimonce", "redrive", key.StoreID(), "--operation", key.Operation}
	if key.Tenant != "" {
		args = append(args, "--tenant", key.Tenant)
	}
	return quoted(args) + " --queue QUEUE"
}

func unknownAdvice(rec dedupe.Record, id string) string {
	how := "Nobody knows whether it took effect, so it never runs again by itself. "
	if rec.MayHaveEffect {
		how += "It was released before and ran again, and an attempt from before that may still take effect, whatever the last one was told. "
	}
	how += "Ask the provider"
	if len(rec.OpenMarks()) > 0 {
		how += " by its keys above"
	}
	if rec.TakenUntil.IsZero() {
		return how + ", then:\n" + choices(id)
	}
	return how + ", unless the reconciler, which asks too, is faster. Then:\n" + choices(id)
}

func choices(id string) string {
	return fmt.Sprintf("  it took effect:              claimonce resolve %s --reason '…'\n"+
		"  it did not, and is to run:   claimonce release %s --reason '…'\n"+
		"  it did not, and never shall: claimonce fail %s --reason '…'", id, id, id)
}

func unwanted(id string) string {
	return fmt.Sprintf("If it is not wanted any more:\n  claimonce dismiss %s --reason '…'", id)
}

func releasedAdvice(rec dedupe.Record, id string, now time.Time) string {
	switch {
	case underWay(rec, now):
		return "Its last attempt failed, and its message comes back for the next one by itself. There is nothing to do."
	case rec.Fingerprint == "":
		return "An operator freed the key: the next message with it runs, whatever it asks for."
	case rec.NeedsAttention&dedupe.AttentionExhausted != 0:
		return "It was given up, and may run again. If its message was brought back just now, wait. Else, when the cause is mended, bring it back from the dead letters or have it sent again:\n" +
			"  " + redriveOf(rec.Key) + "\n" + onKafka + unwanted(id)
	case rec.NeedsAttention != 0:
		return "It may run again, once its message comes. If it was released just now, wait: from the queue that can take an hour. Else the message is a dead letter, or its producer has to send it again:\n" +
			"  " + redriveOf(rec.Key) + "\n" + onKafka + unwanted(id)
	}
	return "It is to run again and waits for its message. There is nothing to do."
}
