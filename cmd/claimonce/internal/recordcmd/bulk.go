package recordcmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cli"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/cmdflag"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/exit"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/recordjson"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/termtext"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/typocheck"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
)

// This file applies one operator decision (resolve, allow-retry or terminate) to many records: either those listed in a
// file (--keys) or the jobs that have run out of attempts (--exhausted). The command previews its plan and writes only
// after confirmation. Because a file can be out of date, the operator must specify which state the records were in
// (--state) and when (--as-of).
//
// A key whose message is still queued may have no record yet: its state is not_seen. With --queued
// (allowMissingRecord), terminate creates a terminated record for it, so that the message does not run when it arrives.

const keysHelp = `--keys applies the decision to a list of keys for one operation. The file has one key per line,
or is CSV with only the columns tenant,key. Get the list from the provider or your own database, because
the records do not show whether a customer has ordered again. If a key is not in --state, or has been
claimed or decided since --as-of, the command skips it, prints the reason, and finishes with exit code 3.
You can therefore interrupt the command and rerun it with the same --as-of.
For a walkthrough, see docs/console.md#decide-many-operations-at-once.`

const maxExhaustedLimit = 100_000

// bulkSelectionFlags holds the flags that select multiple records instead of a single KEY.
type bulkSelectionFlags struct {
	keysFile, state, asOf string // for --keys

	exhausted bool
	olderThan time.Duration
	limit     int

	rate float64
}

func (d *decideCmd) addKeysFlags() {
	d.cmd.Use += " | --keys FILE"
	f := d.cmd.Flags()
	f.StringVar(&d.bulk.keysFile, "keys", "", "decide all keys in this `file` instead of a single KEY")
	f.StringVar(&d.bulk.state, "state", "", "with --keys: the `state` that you expect, such as failed or unknown")
	f.StringVar(&d.bulk.asOf, "as-of", "", "with --keys: the `time` when the list was made, in RFC 3339")
	cmdflag.NumberVar(f, &d.bulk.rate, "rate", cli.DefaultBulkRate,
		"maximum `number` of decisions per second; 0 means no limit")
	_ = d.cmd.RegisterFlagCompletionFunc("state",
		cobra.FixedCompletions(stateNames(triage.States()), cobra.ShellCompDirectiveNoFileComp))
}

func stateNames(states []dedupe.State) (names []string) {
	for _, state := range states {
		names = append(names, string(state))
	}
	return names
}

func (d *decideCmd) addExhaustedFilterFlags() {
	d.cmd.Use += " | --exhausted"
	f := d.cmd.Flags()
	f.BoolVar(&d.bulk.exhausted, "exhausted", false, "terminate exhausted operations instead of a single KEY")
	cmdflag.DurationVar(f, &d.bulk.olderThan, "older-than",
		"with --exhausted: minimum time since the last claim, as in 14d")
	f.IntVar(&d.bulk.limit, "limit", triage.DefaultExhaustedLimit, "with --exhausted: maximum operations to terminate")
}

// hasKeysFlag reports whether --keys was passed. An empty value counts too, so that an unset variable in a script
// causes an error.
func (d *decideCmd) hasKeysFlag() bool { return d.cmd.Flags().Changed("keys") }

func (d *decideCmd) isBulk() bool { return d.hasKeysFlag() || d.bulk.exhausted }

// checkFlagCombination rejects flags that do not apply to the chosen mode (a single KEY, --keys or --exhausted).
// Silently ignoring a filter would apply the decision to more records than the operator intended.
func (d *decideCmd) checkFlagCombination() error {
	for _, mode := range []struct {
		name   string
		chosen bool
		flags  []string
	}{
		{"--keys", d.hasKeysFlag(), []string{"state", "as-of"}},
		{"--exhausted", d.bulk.exhausted, []string{"older-than", "limit"}},
		{"a bulk decision", d.isBulk(), []string{"rate"}},
		{"a single KEY", !d.isBulk(), []string{"if-revision", "verified", "result", "provider-id", "no-provider-id"}},
	} {
		if i := slices.IndexFunc(mode.flags, d.cmd.Flags().Changed); i >= 0 && !mode.chosen {
			return exit.Usagef("--%s needs %s", mode.flags[i], mode.name)
		}
	}
	return nil
}

func (d *decideCmd) checkBulkFlags(args []string) error {
	switch {
	case d.hasKeysFlag() && d.bulk.exhausted:
		return exit.Usagef("use either --keys or --exhausted, not both")
	case len(args) > 0:
		return exit.Usagef("a bulk decision takes no KEY, but got %q", args[0])
	case d.scope.Operation == "":
		return exit.Usagef("name the operation with --operation")
	case d.bulk.exhausted && (d.bulk.limit < 1 || d.bulk.limit > maxExhaustedLimit):
		return exit.Usagef("--limit is %d; it must be from 1 to 100,000", d.bulk.limit)
	case d.hasKeysFlag() && d.bulk.keysFile == "":
		return exit.Usagef("--keys is empty: specify the file that lists the keys")
	case d.hasKeysFlag() && !slices.Contains(stateNames(triage.States()), d.bulk.state):
		return exit.Usagef("set --state to the state that you expect the records to be in, one of: %s",
			strings.Join(stateNames(triage.States()), ", "))
	case d.decision.Action == triage.ActionTerminate &&
		d.allowMissingRecord != (d.bulk.state == string(dedupe.StateNotSeen)):
		return exit.Usagef("--queued and --state not_seen must be used together; " +
			"first check --operation and --tenant, because the messages will still run if either is misspelled")
	}
	return nil
}

func (d *decideCmd) loadKeyList() (triage.BulkKeyList, error) {
	asOf, err := time.Parse(time.RFC3339, d.bulk.asOf)
	if err != nil {
		return triage.BulkKeyList{}, exit.Usagef("set --as-of to the time when the list was made, " +
			"as in 2026-06-01T14:30:00+02:00")
	}
	if err := checkKeyListAsOfTime(d.bulk.keysFile, asOf); err != nil {
		return triage.BulkKeyList{}, err
	}
	keys, err := d.ReadKeys(d.bulk.keysFile, d.scope)
	return triage.BulkKeyList{Keys: keys, State: dedupe.State(d.bulk.state), AsOf: asOf, Step: d.step}, err
}

// checkKeyListAsOfTime rejects an --as-of time that is later than the file's modification time. This catches a script
// that passes the current time with an old file. If such a script ran twice, it would not skip the operations that were
// retried since its first run, and they could be paid again.
func checkKeyListAsOfTime(file string, asOf time.Time) error {
	info, err := os.Stat(file)
	switch {
	case file == "-", err == nil && !info.Mode().IsRegular():
		return exit.Usagef("save the keys in a file, because --as-of is checked against the file's modification time")
	case err != nil:
		return err
	case asOf.After(info.ModTime()):
		return exit.Usagef("--as-of is later than %s, when %s was written: "+
			"use the time when you started the query that produced the file",
			info.ModTime().UTC().Format(time.RFC3339), file)
	}
	return nil
}

func (d *decideCmd) planBulk(ctx context.Context) (triage.BulkDecision, error) {
	if d.bulk.exhausted {
		filter := triage.ExhaustedFilter{Scope: d.scope, OlderThan: d.bulk.olderThan, Limit: d.bulk.limit}
		return d.DB.Client.PlanTerminateExhausted(ctx, filter, d.decision.By)
	}
	list, err := d.loadKeyList()
	if err != nil {
		return triage.BulkDecision{}, err
	}
	opts, finish := d.BatchOptions(len(list.Keys), "keys read", d.bulk.rate*cli.ReadsPerWrite)
	defer finish()
	return d.DB.Client.PlanBulk(ctx, list, d.decision, opts)
}

func (d *decideCmd) decideBulk(ctx context.Context) error {
	plan, err := d.planBulk(ctx)
	if err != nil {
		return err
	}
	d.previewBulk(plan)
	d.warnOfBulkTypos(ctx, plan)
	switch err := d.ConfirmPlan(ctx, d.confirm, len(plan.Records), "operation", "decide"); {
	case err != nil:
		return err
	case d.confirm.PreviewOnly():
		return d.printBulkIfJSON(plan, "planned")
	case len(plan.Records) == 0:
		return d.reportBulk(plan, nil)
	}
	return d.reportBulk(d.applyBulk(ctx, plan))
}

// warnOfBulkTypos warns if --operation or --tenant looks misspelled. A typo is usually obvious because the keys are
// skipped, but --exhausted would simply find nothing, and --queued would create records under the wrong name.
func (d *decideCmd) warnOfBulkTypos(ctx context.Context, plan triage.BulkDecision) {
	switch {
	case d.bulk.exhausted && len(plan.Records)+len(plan.Skipped) == 0:
		d.DB.WarnOfTypos(ctx, typocheck.ForScope(d.scope))
	case d.allowMissingRecord && len(plan.Records) > 0:
		keys := make([]dedupe.Key, len(plan.Records))
		for i, rec := range plan.Records {
			keys[i] = rec.Key
		}
		d.DB.WarnOfTypos(ctx, typocheck.ForKeys(keys...))
	}
}

func (d *decideCmd) applyBulk(ctx context.Context, plan triage.BulkDecision) (triage.BulkDecision, error) {
	opts, finish := d.BatchOptions(len(plan.Records), "keys decided", d.bulk.rate)
	result, err := d.DB.Client.DecideBulk(ctx, plan, opts)
	finish()
	for _, skipped := range result.Skipped[len(plan.Skipped):] { // Omit the keys that the preview showed as skipped.
		d.Warn(fmt.Errorf("skipped %s: %s", termtext.Key(skipped.Key), termtext.Sanitize(skipped.Reason)))
	}
	if err != nil {
		return result, fmt.Errorf("the bulk decision stopped; run the same command again to continue: %w", err)
	}
	return result, nil
}

// reportBulk reports the decisions that were applied, even if the run stopped early with err.
func (d *decideCmd) reportBulk(result triage.BulkDecision, err error) error {
	fmt.Fprintf(d.Stderr, "decided: %d\n", len(result.Records))
	if d.decision.Action == triage.ActionAllowRetry && slices.ContainsFunc(result.Records, triage.IsFromQueue) {
		args := append([]string{"KEY..."}, cli.ScopeArgs(d.scope.Operation, d.scope.Tenant)...)
		fmt.Fprintf(d.Stderr, "\nEach operation runs when its message arrives. For dead letters, name the same keys:\n"+
			"  %s --queue QUEUE\n  %s\n", d.CommandLine("redrive", args...), cli.KafkaFlagsNote)
	}
	if err == nil && len(result.Skipped) > 0 {
		err = exit.Rejectedf("keys skipped, for the reasons above: %d; see %s", len(result.Skipped), d.InspectUsage())
	}
	return errors.Join(err, d.printBulkIfJSON(result, "decided"))
}

// previewBulk prints the plan. Skipped keys and warnings come last, so that a long list does not push them off screen.
func (d *decideCmd) previewBulk(plan triage.BulkDecision) {
	if !d.JSON {
		d.printBulkTable(plan)
	}
	for _, warning := range plan.Warnings {
		fmt.Fprintln(d.Stderr, "warning:", termtext.Sanitize(warning))
	}
	if plan.HasMore {
		fmt.Fprintln(d.Stderr, "there may be more exhausted operations: run this again afterwards, or raise --limit")
	}
}

func (d *decideCmd) printBulkTable(plan triage.BulkDecision) {
	if len(plan.Records)+len(plan.Skipped) == 0 {
		fmt.Fprintln(d.Stdout, "nothing found")
		return
	}
	termtext.PrintColumns(d.Stdout, func(line func(...string)) {
		line("PLAN", "TENANT", "OPERATION", "KEY", "WAITING", "LABELS", "REASON")
		for _, rec := range plan.Records {
			waiting := termtext.Age(d.DB.Now(), triage.WaitingSince(rec, d.DB.Now()))
			tenant, operation, key := termtext.KeyCells(rec.Key)
			line(string(d.decision.Action), tenant, operation, key, waiting, formatLabels(rec.Labels),
				d.attentionReason(rec))
		}
		for _, skipped := range plan.Skipped {
			tenant, operation, key := termtext.KeyCells(skipped.Key)
			line("skip", tenant, operation, key, "", "", skipped.Reason)
		}
	})
	fmt.Fprintf(d.Stdout, "\n%d to decide, %d to skip\n", len(plan.Records), len(plan.Skipped))
}

func (a *app) printBulkIfJSON(b triage.BulkDecision, action string) error {
	if !a.JSON {
		return nil
	}
	return errors.Join(
		cli.PrintJSONLines(a.Terminal, b.Records, func(rec store.Record) recordjson.BulkItem {
			return recordjson.BulkItem{ID: rec.Key.StoreID(), Action: action}
		}),
		cli.PrintJSONLines(a.Terminal, b.Skipped, func(s triage.SkippedRecord) recordjson.BulkItem {
			return recordjson.BulkItem{ID: s.Key.StoreID(), Action: "skipped", SkipReason: s.Reason}
		}),
	)
}
