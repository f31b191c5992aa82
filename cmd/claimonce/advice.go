package main

import (
	"fmt"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/oncall"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
)

// printAdvice prints each choice as a command that the user can copy.
func (a *app) printAdvice(rec store.Record) {
	advice := a.desk.Advise(rec)
	fmt.Fprintln(a.out)
	for _, sentence := range advice.Text {
		fmt.Fprintln(a.out, sanitize(sentence))
	}
	if advice.Setting != "" {
		fmt.Fprintf(a.out, "\n  %s\n", advice.Setting) // Its quoting has escaped what could steer a terminal.
	}
	for _, c := range advice.Choices {
		fmt.Fprintf(a.out, "\n%s:\n  %s\n", sanitize(c.When), a.commandFor(rec, c.Verb))
	}
	if advice.InBulk {
		fmt.Fprintf(a.out, "\nTo preview the dismissal of all such jobs:\n  %s\n", dismissAllCommand(rec.Key))
	}
}

func dismissAllCommand(key dedupe.Key) string {
	args := []string{"claimonce", "dismiss", "--exhausted", "--operation", key.Operation}
	if key.Tenant != "" {
		args = append(args, "--tenant", key.Tenant)
	}
	return shellQuote(args...) + " --reason '…'"
}

func (a *app) commandFor(rec store.Record, verb operator.Verb) string {
	if verb == oncall.VerbRedrive {
		command := redriveCommand(rec.Key)
		if rec.State == store.StateFailed {
			command += " --failed --reason '…'"
		}
		// A record does not say which broker its message came from.
		return command + "\n  (on Kafka with --brokers, --topic and --dead-letters instead of --queue)"
	}
	command := fmt.Sprintf("claimonce %s %s --reason '…'", verb, shellID(rec.Key))
	step, _ := rec.Interrupted()
	switch plan, _ := a.desk.Plan(rec, operator.Decision{Verb: verb}); { // The command itself reports a refusal.
	case verb == operator.VerbFinishStep:
		command += " --step " + shellQuote(step.Step) + " --provider-id '…'"
	case plan.NeedsSkipSteps:
		command += " --skip-steps"
	case plan.NeedsResend:
		command += " --resend 'who sends it'"
	}
	return command
}

// redriveCommand returns the command that previews an operation's redrive. The user must fill in the queue.
func redriveCommand(key dedupe.Key) string {
	args := []string{"claimonce", "redrive", key.StoreID(), "--operation", key.Operation}
	if key.Tenant != "" { // A letter that SQS moved may not name it.
		args = append(args, "--tenant", key.Tenant)
	}
	return shellQuote(args...) + " --queue QUEUE"
}
