package main

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/keylist"
	"github.com/claimonce/claimonce/ops/operator"
)

// findPaid is compare --keys. Standard output gets only keys that are safe to import.
func (c *comparison) findPaid() error {
	orders, err := c.readOrders()
	if err != nil {
		return err
	}
	found, err := operator.FindPaid(orders, c.statement.Lines)
	if err != nil {
		return err
	}
	if err := c.printPaid(found.Paid); err != nil {
		return err
	}
	c.printOrders("COMPENSATED", found.Compensated, ifCompensated)
	c.printOrders("PARTLY PAID", found.Partly, ifPartlyPaid)
	c.printDifferences(c.err, found.Differences)
	fmt.Fprintf(c.err, "Read %s: %d paid, %d partly paid, %d compensated, %d not in the statement.\n",
		counted(len(orders), "key"), len(found.Paid), len(found.Partly), len(found.Compensated), len(found.Unpaid))
	c.printUncompared(c.err, found.Foreign)
	if len(c.only) == 0 {
		fmt.Fprintln(c.err, "Every line counts as paid. If some are refused requests, leave them out with --only.")
	}
	if slices.ContainsFunc(found.Differences, func(d operator.Difference) bool { return d.Kind == operator.NoRecord }) {
		fmt.Fprintln(c.err, "no_record: The line fits no key of the list. Explain it before any worker starts: "+
			"a wrong --step, tenant or spelling makes a paid key look unpaid, "+
			"and a forgotten step makes a partly paid key look paid.")
		return exitError{exitDiffers, errors.New("explain the lines above before you import the printed keys")}
	}
	if len(found.Partly)+len(found.Compensated)+len(found.Differences) > 0 {
		return exitError{exitDiffers, errors.New("the printed keys are paid, but the lines above need a person")}
	}
	return nil
}

func (c *comparison) readOrders() (orders []operator.Order, _ error) {
	s := c.statement
	entries, err := c.readKeyList(c.keys, s.Scope, c.spelling)
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		steps := append(slices.Clip(s.Steps), e.Steps...)
		if len(steps) == 0 { // With a default, a key could count as paid after the first of its steps.
			return nil, usage("name every step of the handler with --step; the step of a Call is %s",
				shellQuote("--step", s.Operation))
		}
		orders = append(orders, operator.Order{Key: e.Key, Steps: steps, Compensations: c.compensations})
	}
	return orders, nil
}

func (c *comparison) printPaid(keys []dedupe.Key) error {
	if c.asJSON {
		return printEach(c.app, keys, func(key dedupe.Key) map[string]string {
			return map[string]string{"id": key.StoreID(), "tenant": key.Tenant, "key": key.ID}
		})
	}
	var text strings.Builder // The filter must get whole characters, so the list is written at once.
	if err := keylist.Write(&text, keys); err != nil {
		return err
	}
	if slices.ContainsFunc(keys, func(key dedupe.Key) bool { return sanitize(key.Tenant) != key.Tenant }) {
		return errors.New("a tenant has an invisible character, which this list would misspell; use --json")
	}
	_, err := io.WriteString(c.out, text.String())
	return err
}

const (
	ifCompensated = "Never do their other steps, by hand or by a worker: the earlier ones were taken back."
	ifPartlyPaid  = "A worker may repeat their booked steps, and an import would skip the others.\n" +
		"Those may be in an earlier statement, or were declined."
)

func (c *comparison) printOrders(title string, all []operator.PartlyPaid, warning string) {
	if len(all) == 0 {
		return
	}
	columns(c.err, func(line func(...string)) {
		line(title, "BOOKED", "NOT BOOKED")
		for _, p := range all {
			line(p.Key.StoreID(), strings.Join(p.Booked, ", "), strings.Join(p.Unbooked, ", "))
		}
	})
	fmt.Fprintf(c.err, "\n%s\nAnswer each as docs/restore.md says, before any worker starts.\n\n", warning)
}
