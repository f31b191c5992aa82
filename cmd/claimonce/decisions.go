package main

import (
	"encoding/json"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/dedupe"
)

func (a *app) decisions() []*cobra.Command {
	return []*cobra.Command{a.resolve(), a.release(), a.fail(), a.forget(), a.dismiss()}
}

const jsonType = "application/json"

func (a *app) resolve() *cobra.Command {
	var file, kind string
	var status int
	return a.decision(decision{
		use: "resolve", short: "Say that an operation took effect",
		long: `resolve marks an operation as completed. Use it when the provider shows that it took effect. Its
messages then count as duplicates.

--result sets the result that duplicates get. If the operation is completed already, --result
corrects the stored result, and nothing runs again. Leave --result out if your consumer has a Codec:
this program cannot seal, and the consumer refuses an unsealed result.`,
		example: `  claimonce resolve 4:acme6:refundorder-17 --reason 'refund re_91 is in their list'
  echo '{"id":"re_91"}' | claimonce resolve order-17 -o refund -t acme --reason 're_91' --result - --yes`,
		flags: func(cmd *cobra.Command) {
			cmd.Flags().StringVar(&file, "result", "", "`file` with what the operation returned, - for standard input")
			cmd.Flags().StringVar(&kind, "content-type", jsonType, "`type` of the result")
			cmd.Flags().IntVar(&status, "status", 0, "status `code` of the result, if it has one")
		},
		event: func(rec dedupe.Record, by, reason string) (dedupe.Event, string, error) {
			ev := dedupe.Resolve{To: dedupe.StateCompleted, Operator: by, Reason: reason}
			if file == "" {
				return ev, "", nil
			}
			body, err := a.read(file)
			if err == nil && kind == jsonType && !json.Valid(body) { // Every duplicate would fail to read it.
				err = usage("the result is no JSON: correct it, or say with --content-type what it is")
			}
			ev.Result = &dedupe.Result{Status: status, ContentType: kind, Body: body}
			if rec.State == dedupe.StateCompleted {
				if status == 0 && rec.Result != nil {
					ev.Result.Status = rec.Result.Status
				}
				fix := dedupe.Override{Action: dedupe.ActionCorrect, Operator: by, Reason: reason, Result: ev.Result}
				return fix, "The stored result is replaced, and its headers are dropped. Nothing runs again.", err
			}
			return ev, "", err
		},
	})
}

func (a *app) read(file string) ([]byte, error) {
	if file == "-" {
		return io.ReadAll(a.in)
	}
	return os.ReadFile(file) //nolint:gosec // the person's own file
}

func (a *app) release() *cobra.Command {
	var resend string
	var again bool
	return a.decision(decision{
		use: "release", short: "Say that an operation did not take effect, and may run again",
		long: `release lets an operation run again. First check at the provider that it did not take effect and
that no request is still in flight. It runs when its message next arrives: from the queue, from a
redrive or from its producer.`,
		example: `  claimonce release 4:acme6:refundorder-17 --reason 'not in their list, an hour after the time-out'`,
		flags: func(cmd *cobra.Command) {
			cmd.Flags().StringVar(&resend, "resend", "",
				"`who` sends the message again; required if it completed or failed")
			cmd.Flags().BoolVar(&again, "second-effect", false,
				"release it although it took effect, to make the effect a second time")
		},
		event: func(rec dedupe.Record, by, reason string) (dedupe.Event, string, error) {
			finished := rec.State == dedupe.StateCompleted || rec.State == dedupe.StateFailed
			switch {
			case !finished:
				return dedupe.Resolve{To: dedupe.StateReleased, Operator: by, Reason: reason}, lateWarning, nil
			case rec.State == dedupe.StateCompleted && !again:
				return nil, "", refused("it took effect (%s): released, it would do so a second time. "+
					"If that is what you want, add --second-effect", rec.ClaimedAt.UTC().Format("2006-01-02 15:04"))
			case resend == "":
				return nil, "", usage("it has finished, so its message is gone: " +
					"say with --resend who sends it again, for example --resend 'me, by redrive'")
			}
			ev := dedupe.Override{Action: dedupe.ActionRelease, Operator: by, Reason: reason, Resend: resend}
			if rec.State == dedupe.StateCompleted {
				return ev, "IT TOOK EFFECT ALREADY, and takes effect again.", nil
			}
			return ev, "", nil
		},
	})
}

const lateWarning = "Make sure that no request to the provider is still on its way: " +
	"it would take effect beside the next run."

func (a *app) fail() *cobra.Command {
	return a.decision(decision{
		use: "fail", short: "Say that an operation did not take effect, and never shall",
		long: `fail marks an operation as failed, so that it never runs again. First check at the provider that it
did not take effect and that no request is still in flight. Its messages go to the dead-letter queue
with your reason.`,
		example: `  claimonce fail 4:acme6:refundorder-17 --reason 'the account is closed; paid by cheque'`,
		event: func(_ dedupe.Record, by, reason string) (dedupe.Event, string, error) {
			return dedupe.Resolve{To: dedupe.StateFailed, Operator: by, Reason: reason}, "", nil
		},
	})
}

func (a *app) forget() *cobra.Command {
	var resend string
	return a.decision(decision{
		use: "forget", short: "Free a key for a corrected request",
		long: `forget lets a corrected request use the key of a completed, failed or released operation. Normally a
different request with the same key is refused. If the outcome is unknown, use resolve, release or
fail first.`,
		example: `  claimonce forget 4:acme6:refundorder-17 --reason 'wrong amount' --resend 'the shop, corrected'`,
		flags: func(cmd *cobra.Command) {
			cmd.Flags().StringVar(&resend, "resend", "", "`who` sends the corrected request; required")
		},
		event: func(rec dedupe.Record, by, reason string) (dedupe.Event, string, error) {
			if resend == "" {
				return nil, "", usage("say with --resend who sends the corrected request: nothing else will run it")
			}
			warn := ""
			if rec.State == dedupe.StateCompleted {
				warn = "IT TOOK EFFECT ALREADY: the next message with its key makes another effect."
			}
			return dedupe.Override{Action: dedupe.ActionForget, Operator: by, Reason: reason, Resend: resend}, warn, nil
		},
	})
}

func (a *app) dismiss() *cobra.Command {
	return a.decision(decision{
		use: "dismiss", short: "Take an operation off the list that nobody needs to run any more",
		long: `dismiss takes a released operation off the attention list and lets its record expire. For a
completed operation, it drops the unsent outgoing messages. If the outcome is unknown, use resolve,
release or fail first.`,
		example: `  claimonce dismiss 4:acme6:refundorder-17 --reason 'the customer withdrew the order'`,
		event: func(rec dedupe.Record, by, reason string) (dedupe.Event, string, error) {
			warn := ""
			if rec.Undispatched() {
				warn = fmt.Sprintf("Its %d messages are then never sent.", rec.Outgoing)
			}
			return dedupe.Override{Action: dedupe.ActionDismiss, Operator: by, Reason: reason}, warn, nil
		},
	})
}
