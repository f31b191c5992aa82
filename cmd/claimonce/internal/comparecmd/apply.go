package comparecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/text/unicode/norm"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cli"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/exit"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/recordjson"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/shellword"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/termtext"
	"github.com/claimonce/claimonce/internal/sentinel"
	"github.com/claimonce/claimonce/internal/std/csvtable"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/ops/compare"
)

// This file implements compare --apply, which records the payments that a statement proves. It keeps no state between
// runs, because a recorded payment matches its line in the next comparison.

// scannedPerDecision scales the decisions with --rate. The default rate of a scan gives cli.DefaultBulkRate.
const scannedPerDecision = 100

const recordPaymentsDocLink = "docs/reconciliation.md#record-the-payments-that-a-statement-proves"

const verifyWarning = "Check that each status above means that the payment has been made and can no longer fail."

const reorderWarning = "The records cannot show whether a customer has ordered again or was paid manually. " +
	"For any such operation, first follow " + triage.RecordByHandDocLink + ", and have one payment reversed."

// recordsPayments reports whether the payments are to be recorded, or previewed if there is only a reason.
func (c *compareCmd) recordsPayments() bool { return !c.confirm.PreviewOnly() || c.actor.Reason != "" }

func (c *compareCmd) checkApplyFlags() error {
	switch reason := strings.TrimSpace(c.actor.Reason); {
	case !c.recordsPayments():
	case reason == "" || reason == cli.Placeholder:
		return exit.Usagef("--reason is required; it is saved in the record and the audit trail")
	case c.statement.From.IsZero() || c.statement.To.IsZero():
		return exit.Usagef("to record payments, set the statement's period with --from and --to")
	case len(c.columns.Final) == 0:
		return exit.Usagef("to record payments, name the value that only a final payment has, as in " +
			"--final Status=paid. Keep --paid for those that can still fail; see " + recordPaymentsDocLink)
	case c.amount == "" && !c.statement.Amount.Optional:
		return exit.Usagef("to record payments, check their amounts with --amount COLUMN=LABEL. " +
			"If the records have no amount, check the payments by hand, and add --without-amount")
	}
	return nil
}

func (c *compareCmd) parseFinalFlags() error {
	for i, cell := range c.columns.Final {
		c.columns.Final[i] = norm.NFC.String(cell)
		status, listed := c.columns.Statuses[csvtable.Fold(c.columns.Final[i])]
		switch value := valueOfFlag(cell); {
		case value == "" || value == "*" || strings.HasPrefix(cell, "="):
			return exit.Usagef("--final needs a column and the exact value that proves a payment, as in Status=paid")
		case listed && status != compare.LinePaid:
			return exit.Usagef("%s is in both --final and another flag; remove one", shellword.Quote(cell))
		}
	}
	return nil
}

// recordPayments previews and records the payments of a conclusive comparison, and returns the command's error.
func (c *compareCmd) recordPayments(ctx context.Context, result compare.Comparison) error {
	booked, unexpected := c.bookedSteps(result)
	rate := cmp.Or(float64(c.rate)/scannedPerDecision, cli.DefaultBulkRate)
	opts, finish := c.BatchOptions(booked.Count(triage.BookedPlanned), "keys read", rate*cli.ReadsPerWrite)
	warnings, err := c.DB.Client.PlanBooked(ctx, booked, opts)
	finish()
	if err != nil {
		return err
	}
	c.previewPayments(booked, warnings)
	planned := booked.Count(triage.BookedPlanned)
	if err := c.ConfirmPlan(ctx, c.confirm, planned, "payment", "record"); err != nil {
		return err
	}
	if planned > 0 && !c.confirm.PreviewOnly() {
		err = c.applyPayments(ctx, booked, rate)
	}
	if err == nil {
		err = remainingFindingsError(booked, unexpected, len(result.Discrepancies))
	}
	return errors.Join(err, c.printPaymentsIfJSON(booked))
}

// bookedSteps lists the unexpected payments first, because their retries may be due. It also returns their number.
func (c *compareCmd) bookedSteps(result compare.Comparison) (_ triage.BookedSteps, unexpected int) {
	booked := triage.BookedSteps{From: c.statement.From.Add(-c.statement.MaxLatency), To: c.statement.To}
	add := func(d compare.Discrepancy) {
		b := triage.BookedStep{Key: d.Key, Step: d.Step, ProviderID: d.Lines[0].ID, Status: triage.BookedPlanned}
		b.LineStatus, b.LineAmount = d.Lines[0].Describe()
		if d.Detail == sentinel.UnconfirmedIDs {
			b.Skip(d.Detail + "; add an earlier statement, or check the column and add --id-verified")
		} else if d.Detail != "" {
			b.Skip(d.Detail + "; follow " + triage.RecordByHandDocLink)
		}
		booked.Steps = append(booked.Steps, b)
	}
	for _, d := range result.Discrepancies {
		if d.Kind == compare.Unexpected {
			add(d)
		}
	}
	unexpected = len(booked.Steps)
	booked.Steps = slices.Grow(booked.Steps, len(result.Unresolved))
	for _, d := range result.Unresolved {
		add(d)
	}
	return booked, unexpected
}

// previewPayments prints the skipped steps and the warnings last, so that a long list does not push them off screen.
func (c *compareCmd) previewPayments(booked triage.BookedSteps, warnings []string) {
	planned := booked.Count(triage.BookedPlanned)
	if !c.JSON {
		fmt.Fprintln(c.Stdout)
		for _, status := range []triage.BookedStatus{triage.BookedPlanned, triage.BookedSkipped} {
			for block := range slices.Chunk(booked.Steps, cli.PreviewRowsPerBlock) {
				c.printPaymentRows(block, status)
			}
		}
		fmt.Fprintf(c.Stdout, "%d to record, %d to skip\n", planned, booked.Count(triage.BookedSkipped))
	}
	if planned > 0 {
		warnings = append(warnings, verifyWarning, reorderWarning)
	}
	for _, warning := range warnings {
		fmt.Fprintln(c.Stderr, "warning:", termtext.Sanitize(warning))
	}
}

func (c *compareCmd) printPaymentRows(steps []triage.BookedStep, status triage.BookedStatus) {
	steps = slices.DeleteFunc(slices.Clone(steps), func(b triage.BookedStep) bool { return b.Status != status })
	if len(steps) == 0 {
		return
	}
	termtext.PrintColumns(c.Stdout, func(line func(...string)) {
		line("PLAN", "TENANT", "OPERATION", "KEY", "STEP", "PROVIDER ID", "STATUS", "AMOUNT", "AFTERWARDS")
		for _, b := range steps {
			action, afterwards := string(triage.ActionResolve), "the operation is completed"
			if status == triage.BookedSkipped {
				action, afterwards = "skip", b.SkipReason
			} else if b.Resumes {
				afterwards = "the handler resumes after the step"
			}
			tenant, operation, key := termtext.KeyCells(b.Key)
			line(action, tenant, operation, key, b.Step, cmp.Or(b.ProviderID, "-"),
				cmp.Or(b.LineStatus, "-"), cmp.Or(b.LineAmount, "-"), afterwards)
		}
	})
	fmt.Fprintln(c.Stdout)
}

// applyPayments reports what was recorded, even if the run stops early.
func (c *compareCmd) applyPayments(ctx context.Context, booked triage.BookedSteps, rate float64) error {
	wasPlanned := make([]bool, len(booked.Steps))
	for i, b := range booked.Steps {
		wasPlanned[i] = b.Status == triage.BookedPlanned
	}
	opts, finish := c.BatchOptions(booked.Count(triage.BookedPlanned), "payments recorded", rate)
	err := c.DB.Client.RecordBooked(ctx, booked, c.actor, opts)
	finish()
	resumes := false
	for i, b := range booked.Steps {
		if wasPlanned[i] && b.Status == triage.BookedSkipped { // The preview has shown the others.
			c.Warn(fmt.Errorf("skipped %s: %s", termtext.Key(b.Key), termtext.Sanitize(b.SkipReason)))
		}
		resumes = resumes || b.Resumes && b.Status == triage.BookedDecided
	}
	fmt.Fprintf(c.Stderr, "recorded: %d\n", booked.Count(triage.BookedDecided))
	if resumes {
		args := append([]string{"KEY..."}, cli.ScopeArgs(c.statement.Operation, c.statement.Tenant)...)
		fmt.Fprintf(c.Stderr, "\nEach handler resumes when its message arrives. "+
			"For dead letters, name only keys that were recorded:\n  %s --queue QUEUE\n  %s\n",
			c.CommandLine("redrive", args...), cli.KafkaFlagsNote)
	}
	if err != nil {
		return fmt.Errorf("the recording stopped; run the same command again to continue: %w", err)
	}
	return nil
}

// remainingFindingsError returns nil only if nothing is left for an operator to do by hand.
func remainingFindingsError(booked triage.BookedSteps, unexpected, discrepancies int) error {
	fixed := triage.BookedSteps{Steps: booked.Steps[:unexpected]}
	discrepancies -= fixed.Count(triage.BookedDecided) + fixed.Count(triage.BookedUnchanged)
	switch skipped := booked.Count(triage.BookedSkipped); {
	case discrepancies > 0:
		return exit.WithCode(exit.Discrepancies,
			fmt.Errorf("%s still to fix", termtext.Pluralize(discrepancies, "discrepancy")))
	case skipped > 0:
		return exit.Rejectedf("payments skipped, for the reasons above: %d", skipped)
	}
	return nil
}

func (c *compareCmd) printPaymentsIfJSON(booked triage.BookedSteps) error {
	if !c.JSON {
		return nil
	}
	return cli.PrintJSONLines(c.Terminal, booked.Steps, func(b triage.BookedStep) recordjson.BulkItem {
		return recordjson.BulkItem{ID: b.Key.StoreID(), Action: string(b.Status), SkipReason: b.SkipReason}
	})
}
