package comparecmd

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cli"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/exit"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/keylist"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/shellword"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/termtext"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/ops/compare"
)

// reportPaidKeys implements compare --keys. When records were lost in a restore, it finds the keys that were already
// paid so that the import command can record them as completed. Only the paid keys go to standard output.
func (c *compareCmd) reportPaidKeys() error {
	// Read the list first, because it needs much more memory while it is parsed than afterward.
	ops, err := c.readRequestedOperations()
	if err != nil {
		return err
	}
	if err := c.readStatements(); err != nil {
		return err
	}
	result, err := compare.FindPaid(ops, c.statement.Lines)
	if err != nil {
		return c.addHintsIfInconclusive(err)
	}
	if err := c.printPaid(result.Paid); err != nil {
		return err
	}
	c.printUnpaid(result.Unpaid)
	c.printPartiallyPaidTable("COMPENSATED", result.Compensated, compensatedWarning)
	c.printPartiallyPaidTable("PARTIALLY PAID", result.Partial, partiallyPaidWarning)
	c.printDiscrepancies(c.Stderr, result.Discrepancies)
	fmt.Fprintf(c.Stderr, "Read %s: %d paid, %d partially paid, %d compensated, %d not paid.\n",
		termtext.Pluralize(len(ops), "key"), len(result.Paid), len(result.Partial), len(result.Compensated),
		len(result.Unpaid))
	c.printUnrelatedLines(c.Stderr, result.UnrelatedLines)
	hasKind := func(kind compare.DiscrepancyKind) bool {
		return slices.ContainsFunc(result.Discrepancies, func(d compare.Discrepancy) bool { return d.Kind == kind })
	}
	if hasKind(compare.Returned) {
		fmt.Fprintln(c.Stderr, "returned: The key counts as neither paid nor unpaid, and a worker may pay it again. "+
			"Before any worker starts, check with the provider and import the key as described in docs/restore.md.")
	}
	if hasKind(compare.NoRecord) {
		fmt.Fprintln(c.Stderr, "no_record: The line matches no key in the list. "+
			"Find the cause before any worker starts: a wrong --step, "+
			"tenant or spelling makes a paid key look unpaid, "+
			"and a forgotten step makes a partially paid key look paid. "+
			"A line without a downstream key may be a listed key that was paid by hand, so follow docs/restore.md. "+
			"Exclude other business with --ignore.")
		return exit.WithCode(exit.Discrepancies,
			errors.New("account for the lines above before importing the printed keys"))
	}
	if len(result.Partial)+len(result.Compensated)+len(result.Discrepancies) > 0 {
		return exit.WithCode(exit.Discrepancies,
			errors.New("the printed keys are paid, but the lines above need attention"))
	}
	if len(result.Unpaid) > 0 {
		return exit.WithCode(exit.Rejected, errors.New("the printed keys are paid; check the others with the provider"))
	}
	return nil
}

func (c *compareCmd) readRequestedOperations() (ops []compare.RequestedOperation, _ error) {
	s := c.statement
	entries, err := c.ReadKeyList(c.keysFile, triage.Scope(s.Scope))
	if err != nil {
		return nil, err
	}
	ops = slices.Grow(ops, len(entries))
	for _, e := range entries {
		steps := append(slices.Clip(s.Steps), e.Steps...)
		if len(steps) == 0 { // Don't assume a single step, or a partially paid operation could count as fully paid.
			return nil, exit.Usagef("name every step of the handler with --step; for a consumer.Call, use %s",
				shellword.Quote("--step", s.Operation))
		}
		ops = append(ops, compare.RequestedOperation{Key: e.Key, Steps: steps, Compensations: c.compensations})
	}
	return ops, nil
}

func (c *compareCmd) printPaid(keys []dedupe.Key) error {
	if c.JSON {
		return cli.PrintJSONLines(c.Terminal, keys, func(key dedupe.Key) map[string]string {
			return map[string]string{"id": key.StoreID(), "tenant": key.Tenant, "key": key.ID}
		})
	}
	var text strings.Builder // Buffer the list, because Stdout can't handle a rune split across writes.
	if err := keylist.Write(&text, keys); err != nil {
		return err
	}
	_, err := io.WriteString(c.Stdout, text.String())
	return err
}

const (
	compensatedWarning = "Never run the remaining steps of these operations, by hand or through a worker, " +
		"because the earlier steps were reversed."
	partiallyPaidWarning = "A worker may repeat the booked steps of these operations, " +
		"but importing them would skip their unbooked steps.\n" +
		"The unbooked steps may be in an earlier statement, or may have been declined.\n" +
		"A key listed with no booked steps may still have been paid: " +
		"it appears in an ignored line or in another key's payment."
)

// printUnpaid lists every unpaid key so that the operator can check with the provider. A paid key can look unpaid
// if the statement is outdated, which this command cannot detect.
func (c *compareCmd) printUnpaid(keys []dedupe.Key) {
	if len(keys) == 0 {
		return
	}
	fmt.Fprintln(c.Stderr, "NOT PAID")
	termtext.PrintColumns(c.Stderr, func(line func(...string)) {
		line("TENANT", "OPERATION", "KEY", "HASH")
		for _, key := range keys {
			line(keyAndHashCells(key)...)
		}
	})
	fmt.Fprint(c.Stderr, "\nA worker may pay these keys. If the statement is outdated, "+
		"some of them may already be paid.\nCheck the most recent ones with the provider before any worker starts.\n\n")
}

func (c *compareCmd) printPartiallyPaidTable(title string, ops []compare.PartialOperation, warning string) {
	if len(ops) == 0 {
		return
	}
	fmt.Fprintln(c.Stderr, title)
	termtext.PrintColumns(c.Stderr, func(line func(...string)) {
		line("TENANT", "OPERATION", "KEY", "HASH", "BOOKED", "NOT BOOKED")
		for _, op := range ops {
			booked, unbooked := strings.Join(op.BookedSteps, ", "), strings.Join(op.UnbookedSteps, ", ")
			line(append(keyAndHashCells(op.Key), booked, unbooked)...)
		}
	})
	fmt.Fprintf(c.Stderr,
		"\n%s\nBefore any worker starts, resolve each key as described in docs/restore.md.\n\n", warning)
}

// keyAndHashCells returns the table cells for key, followed by its hash. The audit trail identifies keys only by hash,
// so an operator needs it to find manual decisions that were lost in a restore.
func keyAndHashCells(key dedupe.Key) []string {
	tenant, operation, id := termtext.KeyCells(key)
	return []string{tenant, operation, id, key.Hash()}
}
