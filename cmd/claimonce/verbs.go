package main

import (
	"encoding/json"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/ops/operator"
)

func (a *app) resolve() *cobra.Command {
	const jsonType = "application/json"
	dec, res := &operator.Decision{Verb: operator.VerbResolve}, &dedupe.Result{}
	cmd := a.decision(&cobra.Command{
		Short: "Record that a whole operation is done",
		Long: `resolve marks a whole operation as completed. Use it when the provider shows that all of it took
effect. Its messages then count as duplicates, and its handler never runs again. That also
overrules a failed record. For a key without a record, use import.

If the handler may have steps left, resolve needs --skip-steps. To answer only for the interrupted
step and let the handler go on, use finish-step.

--result sets the result that duplicates get. If the operation is completed already, --result
corrects the stored result, and nothing runs again. Leave --result out if your consumer has a Codec:
this program cannot seal, and the consumer refuses an unsealed result.`,
		Example: `  claimonce resolve 4:acme6:refundorder-17 --reason 're_91 is in their list' --skip-steps
  echo '{"id":"re_91"}' | claimonce resolve order-17 -o refund -t acme --reason 're_91' --result - --yes`,
	}, dec)
	file := cmd.Flags().String("result", "", "`file` with the operation's result, or - for standard input")
	cmd.Flags().StringVar(&res.ContentType, "content-type", jsonType, "`type` of the result")
	cmd.Flags().BoolVar(&dec.SkipSteps, "skip-steps", false, "complete it although further steps then never run")
	cmd.Flags().IntVar(&res.Status, "status", 0, "status `code` of the result, if it has one")
	cmd.PreRunE = func(*cobra.Command, []string) (err error) {
		switch *file {
		case "":
			return nil
		case "-":
			res.Body, err = io.ReadAll(a.in)
		default:
			res.Body, err = os.ReadFile(*file)
		}
		if err == nil && res.ContentType == jsonType && !json.Valid(res.Body) { // No duplicate could read it.
			return usage("the result is not valid JSON: correct it, or set --content-type")
		}
		dec.Result = res
		return err
	}
	return cmd
}

func (a *app) allowRetry() *cobra.Command {
	dec := &operator.Decision{Verb: operator.VerbAllowRetry}
	cmd := a.decision(&cobra.Command{
		Short: "Let an operation run again, from its first unfinished step",
		Long: `allow-retry lets an operation run again. First check at the provider that the interrupted step
did not take effect and that no request is still in flight. Without such a step, check the whole
operation.

It runs when its message next arrives: from the queue, from a redrive or from its producer. Finished
steps don't run again. It gets new provider keys unless an earlier attempt is in doubt.

If the provider refused the step after a doubt, allow-retry makes that refusal a decline. The step
then does not run again, and the handler may compensate.

If the operation's reason begins with steps_not_vouched_for, you also vouch that the deployed
handler still calls the steps that were begun. That handler may then go on with them.`,
		Example: `  claimonce allow-retry 4:acme6:refundorder-17 --reason 'not in their list after an hour'`,
	}, dec)
	cmd.Flags().StringVar(&dec.Resend, "resend", "", "`who` sends the message again (required if the outcome is known)")
	cmd.Flags().BoolVar(&dec.SecondEffect, "second-effect", false, "let a completed operation take effect again")
	return cmd
}

func (a *app) fail() *cobra.Command {
	return a.decision(&cobra.Command{
		Short: "Record that an operation must never run again",
		Long: `fail marks an operation as failed. First check at the provider that nothing took effect beyond its
finished steps, and that no request is still in flight. fail does not undo finished steps.

Its messages go to the dead-letter queue with your reason. A client may then pay under a new key, and
the same key can run again once the record has expired. Both repeat the finished steps.`,
		Example: `  claimonce fail 4:acme6:refundorder-17 --reason 'the account is closed; paid by cheque'`,
	}, &operator.Decision{Verb: operator.VerbFail})
}

func (a *app) forget() *cobra.Command {
	dec := &operator.Decision{Verb: operator.VerbForget}
	cmd := a.decision(&cobra.Command{
		Short: "Free a key for a corrected request",
		Long: `forget lets a corrected request use the key of a completed, failed or retryable operation. Normally a
different request with the same key is refused.

forget refuses an operation in doubt: its outcome is unknown, or an attempt may have taken effect.
The corrected request could pay beside that attempt. Ask the provider first. If nothing took effect,
use fail and then forget. allow-retry does not end the doubt.

forget also refuses a half-done operation, because its finished steps would run again.`,
		Example: `  claimonce forget 4:acme6:refundorder-17 --reason 'wrong amount' --resend 'the shop, corrected'`,
		PreRunE: func(*cobra.Command, []string) error {
			if dec.Resend == "" {
				return usage("say with --resend who sends the corrected request: nothing else will run it")
			}
			return nil
		},
	}, dec)
	cmd.Flags().StringVar(&dec.Resend, "resend", "", "`who` sends the corrected request (required)")
	return cmd
}
