package main

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
)

func (a *app) finishStep() *cobra.Command {
	dec := &operator.Decision{Verb: operator.VerbFinishStep}
	cmd := a.decision(&cobra.Command{
		Short: "Record that the interrupted step took effect",
		Long: `finish-step marks the interrupted step as finished. Use it when the provider shows that the step took
effect. The step never runs again, and the handler goes on after it at the next delivery. Until then
the operation is listed as half done. If its message is a dead letter, redrive it.

Give the id that the step would have returned. The handler and its later steps get that id, and you
cannot correct it afterwards.`,
		Example: `  claimonce finish-step 4:acme6:refundorder-17 --step refund --provider-id re_91 --reason 'listed'`,
	}, dec)
	f := cmd.Flags()
	step := f.String("step", "", "`name` of the interrupted step, as inspect shows it (required)")
	f.StringVar(&dec.ProviderID, "provider-id", "", "the provider's `id` for the step's effect")
	f.BoolVar(&dec.NoProviderID, "no-provider-id", false, "give the handler and its later steps an empty id")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		switch dec.ProviderID = strings.TrimSpace(dec.ProviderID); {
		case *step == "":
			return usage("name the interrupted step with --step; claimonce inspect shows it")
		case dec.ProviderID == "…" || (dec.ProviderID == "") != dec.NoProviderID: // The advice prints the dots.
			return usage("later steps get the provider's id: give either --provider-id or --no-provider-id")
		}
		return nil
	}
	return cmd
}

// checkStep stops a repeated command from answering for a later step.
func checkStep(cmd *cobra.Command, rec store.Record) error {
	named := cmd.Flags().Lookup("step")
	if step, _ := rec.Interrupted(); named != nil && step.Step != named.Value.String() {
		return refused("the step %q is not in doubt; look again with claimonce inspect %s",
			named.Value.String(), shellID(rec.Key))
	}
	return nil
}
