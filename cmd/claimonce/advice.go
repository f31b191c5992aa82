package main

import (
	"fmt"
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

// advice explains a record to the person on call and lists what they can do.
func advice(rec dedupe.Record, rules dedupe.Rules, now time.Time) string {
	id := quoted([]string{rec.Key.StoreID()})
	switch rec.State {
	case dedupe.StateUnknown:
		return unknownAdvice(rec, id)
	case dedupe.StateInProgress:
		if end := rec.LockedUntil.Add(rules.SkewMargin); !now.After(end) {
			return "A worker has claimed it. There is nothing to do.\n" +
				"If that worker has died, another can take over after " +
				moment(now, end) + ": the lease plus a margin for clock skew."
		}
		return "Its worker is gone. The next delivery of its message, or a reconciler, decides what happens next. " +
			"If neither comes, ask the provider and decide:\n" + choices(id)
	case dedupe.StateReleased:
		return releasedAdvice(rec, id, now)
	case dedupe.StateCompleted:
		if rec.Undispatched() {
			return "It took effect, but its messages are not sent yet: " +
				"the next delivery of its own message, or a reconciler, sends them. If you sent them by hand:\n" +
				fmt.Sprintf("  claimonce dismiss %s --reason '…'", id)
		}
		return "It took effect. Duplicates are answered from the record; nothing runs again."
	case dedupe.StateFailed:
		return "It ended without an effect, and duplicates get the failure. To let it run after all:\n" +
			anew(rec.Key, id)
	case dedupe.StateAbsent:
	}
	return ""
}

// anew lists the ways to run a failed operation again, the simplest first.
func anew(key dedupe.Key, id string) string {
	return fmt.Sprintf("  its message is a dead letter: %s --failed --reason '…' --apply\n"+
		"  somebody sends it again:      claimonce release %s --reason '…' --resend 'who sends it'", redriveOf(key), id)
}

// onKafka is always shown, because a record does not say which broker its message came from.
const onKafka = "  (on Kafka with --brokers, --topic and --dead-letters in place of --queue)\n"

// redriveOf returns the command that previews an operation's redrive. The user must fill in the queue.
func redriveOf(key dedupe.Key) string {
	args := []string{"claimonce", "redrive", key.StoreID(), "--operation", key.Operation}
	if key.Tenant != "" {
		args = append(args, "--tenant", key.Tenant)
	}
	return quoted(args) + " --queue QUEUE"
}

func unknownAdvice(rec dedupe.Record, id string) string {
	how := "Nobody knows whether it took effect, so it waits until a reconciler or a person resolves it.\n"
	if rec.MayHaveEffect {
		how += "It was released before and ran again, and an attempt from before that may still take effect, " +
			"whatever the last one was told.\n"
	}
	if rec.TakenUntil.IsZero() {
		how += "If your worker has a reconciler, it asks the provider once AskAfter has passed.\n"
	} else {
		how += "A reconciler has taken it up, and may resolve it before you do.\n"
	}
	how += "To resolve it yourself, ask the provider"
	if len(rec.OpenMarks()) > 0 {
		how += " about the keys above"
	}
	return how + ", then:\n" + choices(id)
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
		return "It was given up, and may run again. If its message was brought back just now, wait. " +
			"Otherwise fix the cause, then redrive the message or have it sent again:\n" +
			"  " + redriveOf(rec.Key) + "\n" + onKafka + unwanted(id)
	case rec.NeedsAttention != 0:
		return "It may run again, once its message comes. If it was released just now, wait: " +
			"from the queue that can take an hour. Otherwise the message is a dead letter, " +
			"or its producer has to send it again:\n" +
			"  " + redriveOf(rec.Key) + "\n" + onKafka + unwanted(id)
	}
	return "It is to run again and waits for its message. There is nothing to do."
}
