package main

import (
	"fmt"
	"strings"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
)

// printAdvice prints each choice as a command that the user can copy.
func (a *app) printAdvice(rec store.Record) {
	advice := a.desk.Advise(rec)
	fmt.Fprintf(a.out, "\n%s\n", strings.Join(advice.Text, "\n"))
	for _, c := range advice.Choices {
		fmt.Fprintf(a.out, "\n%s:\n  %s\n", c.When, a.commandFor(rec, c.Verb))
	}
}

func (a *app) commandFor(rec store.Record, verb operator.Verb) string {
	if verb == operator.VerbRedrive {
		command := redriveCommand(rec.Key)
		if rec.State == store.StateFailed {
			command += " --failed --reason '…'"
		}
		// A record does not say which broker its message came from.
		return command + "\n  (on Kafka with --brokers, --topic and --dead-letters instead of --queue)"
	}
	command := fmt.Sprintf("claimonce %s %s --reason '…'", verb, shellID(rec.Key))
	if plan, err := a.desk.Plan(rec, operator.Decision{Verb: verb}); err == nil && plan.NeedsResend {
		command += " --resend 'who sends it'"
	}
	return command
}

// redriveCommand returns the command that previews an operation's redrive. The user must fill in the queue.
func redriveCommand(key dedupe.Key) string {
	args := []string{"claimonce", "redrive", key.StoreID(), "--operation", key.Operation}
	if key.Tenant != "" {
		args = append(args, "--tenant", key.Tenant)
	}
	return shellQuote(args...) + " --queue QUEUE"
}
