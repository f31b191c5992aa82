package recordcmd

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cli"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/recordjson"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/shellword"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/termtext"
	"github.com/claimonce/claimonce/internal/broker/reconcilegroup"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
)

// newInspectCmd builds the read-only command that prints an operation's state, what an operator could do next, and
// its stored record.
func (a *app) newInspectCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use: "inspect KEY", Short: "Show one operation and what you can do about it",
		Long: `inspect shows an operation's state and the usual next action, then the other actions and the record. For
each step, it shows the downstream keys and whether the step is completed, declined or unknown. Once the
operation is completed, provider ids are shown only with --result. inspect costs one read.

KEY is the idempotency key that "list" shows. Add --operation, and --tenant if you use tenants. Put --
before a key that begins with a dash. The "id" field in --json output combines the tenant, operation and
key, and works as KEY without those flags. Suggested commands use this id when the key alone would be
ambiguous. Text that a shell would expand is printed in an escaped form that every command accepts: for
example, 50%off becomes escaped:50=25off.

If you have only a hash from a log or a dead letter, pass it as hash:af23161d126f788c. inspect searches
the operations that need attention, or the whole table if you add --scan.

With --scan, KEY can also be the provider's id or a downstream key (the first 16 digits are enough). A
step whose outcome is unknown has no provider id, even if it paid. For a message id, take the hash from
the same log line, although successes are not logged by default.

If anything went wrong, inspect shows the record's history: the first and the latest failed attempts,
lookups and decisions, and which attempt took effect. With --audit-table, it also shows the audit trail.
The recovery strategy shown is the one used by the last claim.`,
		Example: `  claimonce inspect order-17 --operation refund
  claimonce inspect order-17 --operation refund --tenant acme --result
  claimonce inspect hash:af23161d126f788c --scan
  claimonce inspect re_91 --scan --result`,
		Args: requireOneKey, ValidArgsFunction: a.shellCompleteKey,
	}
	var scope triage.Scope
	a.AddScopeFlags(cmd, &scope)
	withResult := cmd.Flags().Bool("result", false,
		"also show the result, messages, provider ids and fingerprint, which may reveal personal data")
	var scan searchFlags
	scan.addFlags(cmd)
	cmd.RunE = a.DB.WithConnection(func(ctx context.Context, args []string) error {
		rec, err := a.findRecord(ctx, cmd, scope, args[0], scan)
		if err != nil {
			return err
		}
		return a.printRecord(ctx, rec, *withResult)
	})
	return cmd
}

func (a *app) printRecord(ctx context.Context, rec store.Record, withResult bool) (err error) {
	v := recordjson.New(&a.DB.Client, rec)
	if withResult {
		v.Fingerprint = rec.Fingerprint
		v.Steps = recordjson.NewSteps(a.DB.Client.DescribeStepsWithIDs(rec))
		v.Messages = recordjson.NewOutboxMessages(a.DB.Client.DecodeOutbox(ctx, rec))
	}
	var resultErr error // Reported last, so that an encrypted or offloaded result doesn't hide the messages.
	if withResult && (rec.State == store.StateCompleted || rec.Result != nil) {
		var res store.Result
		if res, resultErr = a.DB.Client.LoadResult(ctx, rec); resultErr == nil {
			v.Result = &recordjson.Result{
				Status: res.Status, ContentType: res.ContentType, OmittedReason: res.Omitted, Body: res.Body,
			}
		}
	}
	if a.DB.Audit != nil {
		v.History, err = audit.History(ctx, a.DB.Audit, rec.Key)
		if err != nil {
			a.Warn(fmt.Errorf("cannot load the audit trail: %w", err)) // The record is still useful.
		}
	}
	if !withResult && rec.State == store.StateCompleted { // As in the steps, the id may be the result itself.
		for i := range v.History {
			v.History[i].ProviderID = ""
			if proposal := v.History[i].Proposal; proposal != nil {
				proposal.ProviderID = ""
			}
		}
	}
	if a.JSON {
		return cmp.Or(a.PrintJSON(v), resultErr)
	}
	a.printAdvice(rec, v.StatusText)
	fmt.Fprintln(a.Stdout)
	termtext.PrintColumns(a.Stdout, func(line func(...string)) { recordFieldPrinter{line, a.DB.Now()}.printRecord(v) })
	a.printHistory(rec)
	if len(v.History) > 0 {
		fmt.Fprintln(a.Stdout, "\nAudit trail:")
	}
	for _, e := range v.History {
		fmt.Fprintln(a.Stdout, "  "+termtext.AuditEntry(e))
	}
	return resultErr
}

func (a *app) printHistory(rec store.Record) {
	if len(rec.History) > 0 {
		fmt.Fprintln(a.Stdout, "\nHistory:")
	}
	for _, line := range triage.DescribeHistory(rec.History) {
		at := ""
		if !line.At.IsZero() {
			at = line.At.UTC().Format(time.RFC3339)
		}
		fmt.Fprintf(a.Stdout, "  %-20s  %s\n", at, termtext.Sanitize(line.String()))
	}
}

// recordFieldPrinter prints the fields of a record that are set, the most useful first.
type recordFieldPrinter struct {
	printLine func(cells ...string)
	now       time.Time
}

func (p recordFieldPrinter) printText(name, value string) {
	if value != "" {
		p.printLine(name, value)
	}
}

func (p recordFieldPrinter) printTime(name string, t time.Time) {
	if !t.IsZero() {
		p.printLine(name, termtext.Timestamp(p.now, t))
	}
}

func (p recordFieldPrinter) printRecord(v recordjson.Record) {
	p.printText("tenant", v.Tenant)
	p.printText("operation", v.Operation)
	p.printText("key", v.Key)
	p.printText("role", v.Role) // whether a worker, an HTTP route or an outbox producer owns the key
	p.printText("labels", formatLabels(v.Labels))
	p.printText("search logs for", v.KeyHash) // Without its field name, it matches both text and JSON logs.
	p.printText("fingerprint", v.Fingerprint)
	p.printOutcome(v)
	// The reconcile group is the queue, topic or service that claimed the record. Only that group's lookup functions
	// may resolve the record.
	if v.ShowsGroup {
		p.printText("reconcile group", v.ReconcileGroup)
	}
	p.printText("recovery", v.Recovery)
	p.printTime("unavailable since", v.UnavailableSince)
	// Omit "waiting since" during a retry: these flags are still set, but the record no longer needs an operator.
	if (v.Exhausted || v.WasUnknown || v.LongOutage) && !v.Retrying {
		p.printTime("waiting since", v.AttentionAt)
	}
	p.printAttempts(v)
	if v.ResendAt.IsZero() {
		p.printTime("next lookup by", v.ReconcileUntil)
	}
	p.printTime("resend at", v.ResendAt)
	if v.OutboxCount > 0 {
		sent := "not sent yet"
		if !v.SentAt.IsZero() {
			sent = "sent " + termtext.Timestamp(p.now, v.SentAt)
		}
		p.printLine("messages", fmt.Sprintf("%d, %s", v.OutboxCount, sent))
	}
	for _, m := range v.Messages {
		p.printOutboxMessage(m)
	}
	if v.Result != nil {
		p.printText("result", strings.TrimSpace(string(v.Result.Body)))
		p.printText("no result", v.Result.OmittedReason)
	}
	p.printTime("expires", v.ExpiresAt)
}

// printOutboxMessage prints the key and body as arguments for the send command. If they were printed as plain text,
// sanitizing could alter them, and a shell could execute text that a customer supplied.
func (p recordFieldPrinter) printOutboxMessage(m recordjson.OutboxMessage) {
	p.printLine("message to", quoteLabel(m.To))
	p.printText("  operation", m.Operation)
	p.printLine("  key", shellword.Quote(m.Key))
	p.printText("  group", m.Group)
	p.printText("  attributes", formatLabels(m.Attributes))
	if m.Unreadable {
		p.printLine("  no body", "it is encrypted or corrupt")
	} else {
		p.printLine("  body", shellword.Quote(string(m.Body)))
	}
}

func (p recordFieldPrinter) printOutcome(v recordjson.Record) {
	p.printText("state", v.StatusText)
	p.printTime("ended", v.EndedAt)
	p.printText("ended by", v.EndedBy)
	if v.Imported {
		p.printLine("imported", "yes")
	}
	p.printText("reason", v.Reason)
	p.printText("reason code", string(v.ReasonCode))
}

func (p recordFieldPrinter) printAttempts(v recordjson.Record) {
	switch {
	case v.Attempt > 0 && v.Restarted:
		p.printLine("attempts", strconv.Itoa(v.Attempt)+" after allow-retry")
	case v.Attempt > 0:
		p.printLine("attempts", strconv.Itoa(v.Attempt))
	}
	// A step is one side effect of the handler. Its downstream keys are the idempotency keys for the provider.
	for _, s := range v.Steps {
		p.printLine("step", s.Name+": "+s.StatusText)
		p.printTime("  started", s.StartedAt)
		p.printText("  provider's id", s.ProviderID)
		p.printText("  declined", s.DeclineReason)
		for _, key := range s.DownstreamKeys {
			p.printLine("  downstream key", key)
		}
		if len(s.DownstreamKeys) > 1 { // The record doesn't show which one was sent.
			p.printLine("", "any of these keys may have been used, so search for all of them")
		}
	}
	if !v.Imported { // An imported record was created by an operator, not by a claim.
		p.printTime("first claim", v.CreatedAt)
		p.printTime("last claim", v.ClaimedAt)
	}
	if v.ShowsLease {
		p.printTime("lease until", v.LockedUntil)
	}
}

// formatLabels formats labels as name=value pairs, quoted so that part of a value cannot be mistaken for another label.
func formatLabels(labels map[string]string) string {
	var pairs []string
	for _, name := range slices.Sorted(maps.Keys(labels)) {
		pairs = append(pairs, quoteLabel(name)+"="+quoteLabel(labels[name]))
	}
	return strings.Join(pairs, " ")
}

// quoteLabel quotes text for display if necessary. It uses Go quoting, because labels are not pasted into commands and
// shell escaping would make a value such as "$12" hard to read.
func quoteLabel(text string) string {
	if shellword.Quote(text) == text {
		return text
	}
	return strconv.Quote(text)
}

// stepStatus returns the step's status and its provider id, if set. An empty id is not reported as missing, because the
// ids of a completed operation may merely be hidden.
func stepStatus(s triage.StepView) string {
	if s.ProviderID != "" {
		return s.Status + " with the id " + shellword.Quote(s.ProviderID)
	}
	return s.Status
}

// printAdvice prints the state and the first suggested action, followed by the rest of the advice.
func (a *app) printAdvice(rec store.Record, state string) {
	advice := a.DB.Client.Advise(rec)
	fmt.Fprintf(a.Stdout, "%s: %s\n", termtext.Key(rec.Key), termtext.Sanitize(state))
	if advice.IsPlanned {
		fmt.Fprintf(a.Stdout, "%s\n\n", termtext.Sanitize(advice.Text[0]))
		advice.Text = advice.Text[1:]
	}
	if rec.Reason != "" && len(advice.Suggestions) > 0 { // The reason usually decides which action is right.
		fmt.Fprintln(a.Stdout, "Last reason:", termtext.Sanitize(rec.Reason))
	}
	// Each heading is a condition to check, but could be mistaken for a fact.
	printActions := func(title string, actions []triage.SuggestedAction) {
		fmt.Fprintln(a.Stdout, title)
		for _, s := range actions {
			heading, command := a.commandForSuggestedAction(rec, s)
			fmt.Fprintf(a.Stdout, "\n%s:\n  %s\n", heading, command)
		}
	}
	for i, sentence := range advice.Text {
		fmt.Fprintln(a.Stdout, termtext.Sanitize(sentence))
		if i == 0 && len(advice.Suggestions) > 0 && !advice.IsPlanned {
			printActions("\nNext action, only if its condition is true:", advice.Suggestions[:1])
			if len(advice.Text) > 1 {
				fmt.Fprintln(a.Stdout, "\nBefore you act:")
			}
		}
	}
	if advice.ConfigSnippet != "" {
		// The snippet needs no sanitizing, because quoting has already escaped any control characters.
		fmt.Fprintf(a.Stdout, "\n  %s\n", advice.ConfigSnippet)
	}
	switch {
	case advice.IsPlanned && len(advice.Suggestions) > 0:
		printActions("\nIf you cannot wait, each action is safe only if its condition is true:", advice.Suggestions)
	case len(advice.Suggestions) > 1:
		printActions("\nOther actions, each only if its condition is true:", advice.Suggestions[1:])
	}
	if advice.CanBulkTerminate {
		args := append([]string{"--exhausted"}, cli.ScopeArgs(rec.Key.Operation, rec.Key.Tenant)...)
		fmt.Fprintf(a.Stdout, "\nTo preview the termination of all such operations:\n"+
			"  %s --reason '…'\n", a.CommandLine("terminate", args...))
	}
}

// commandForSuggestedAction returns the command for a suggested action and a heading that explains when to run it.
func (a *app) commandForSuggestedAction(rec store.Record, s triage.SuggestedAction) (heading, command string) {
	heading = termtext.Sanitize(s.Condition)
	if s.Action == triage.ActionRedrive {
		command = a.redriveCommandLine(rec)
		if !isBrokerKnown(rec) {
			command += "\n  " + cli.KafkaFlagsNote
		}
		return heading, command
	}
	command = a.CommandLine(string(s.Action), cli.KeyArgs(rec.Key)...) + " --reason '…'"
	_, interrupted := rec.InterruptedStep()
	// A dry run shows which confirmation flag is needed. Its error is ignored here, because the suggested command
	// reports it when it is run.
	switch plan, _ := a.DB.Client.PlanDecision(rec, triage.Decision{Action: s.Action}); {
	case s.Step != "":
		command += " --step " + shellword.Quote(s.Step) + " --provider-id '…'"
	case plan.NeedsVerified: // Spell out what --verified asserts, so that nobody copies it blindly.
		check := "asked the provider"
		if triage.MustStopWorkers(rec) && !plan.OnlyStops() {
			check = "stopped its workers and then " + check
		}
		heading += ".\nYou have " + check + ", and it shows " + requiredEvidenceText(rec)
		command += " --verified"
	case plan.NeedsDropMessages: // The action would discard unsent outbox messages.
		command += " --drop-messages"
	case plan.NeedsSkipSteps: // Any steps that the handler has not reached would never run.
		command += " --skip-steps"
	case s.Action == triage.ActionResolve && interrupted:
		command += " --provider-id '…'"
	}
	return heading, command
}

// redriveCommandLine returns the command that previews an operation's redrive.
func (a *app) redriveCommandLine(rec store.Record) string {
	arg := rec.Key.ID
	if cli.CanBeMisread(rec.Key) {
		arg = rec.Key.StoreID()
	}
	scope := cli.ScopeArgs(rec.Key.Operation, rec.Key.Tenant)
	return a.CommandLine("redrive", slices.Concat([]string{arg}, scope, sourceArgs(rec))...)
}

// sourceArgs returns the flags that select the queue or topic of rec's message, with placeholders for whatever its
// reconcile group does not show. The topic is a placeholder too, because the group names only a worker's first topic.
func sourceArgs(rec store.Record) []string {
	group := reconcilegroup.Parse(rec.Recovery.ReconcileGroup)
	if group.SQSQueue != "" {
		return []string{"--queue", group.SQSQueue}
	}
	if group.IsKafka {
		return []string{"--brokers", "BROKERS", "--topic", "TOPICS", "--dead-letters", "DEAD_LETTER_TOPIC"}
	}
	return []string{"--queue", "QUEUE"}
}

// isBrokerKnown reports whether rec's reconcile group shows where its message came from. A custom group does not.
func isBrokerKnown(rec store.Record) bool {
	group := reconcilegroup.Parse(rec.Recovery.ReconcileGroup)
	return group.SQSQueue != "" || group.IsKafka
}
