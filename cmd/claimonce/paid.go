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
	c.printPartlyPaid(found.Partly)
	c.printDifferences(c.err, found.Differences)
	fmt.Fprintf(c.err, "Read %s: %d paid, %d partly paid, %d not in the statement.\n",
		counted(len(orders), "key"), len(found.Paid), len(found.Partly), len(found.Unpaid))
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
	if len(found.Partly)+len(found.Differences) > 0 {
		return exitError{exitDiffers, errors.New("the printed keys are paid, but the lines above need a person")}
	}
	return nil
}

func (c *comparison) readOrders() (orders []operator.Order, _ error) {
	s := c.statement
	var entries []keylist.Entry
	err := c.withFile(c.keys, func(r io.Reader) (err error) {
		entries, err = keylist.Read(r,
			keylist.Options{Operation: s.Operation, Tenant: s.Tenant, Characters: c.keyCharacters})
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("the keys in %s: %w", c.keys, err)
	}
	for _, e := range entries {
		steps := append(slices.Clip(s.Steps), e.Steps...)
		if len(steps) == 0 { // With a default, a key could count as paid after the first of its steps.
			return nil, usage("name every step of the handler with --step; the step of a Call is %s",
				shellQuote("--step", s.Operation))
		}
		orders = append(orders, operator.Order{Key: e.Key, Steps: steps})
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

func (c *comparison) printPartlyPaid(all []operator.PartlyPaid) {
	if len(all) == 0 {
		return
	}
	columns(c.err, func(line func(...string)) {
		line("PARTLY PAID", "BOOKED", "NOT BOOKED")
		for _, p := range all {
			line(p.Key.StoreID(), strings.Join(p.Booked, ", "), strings.Join(p.Unbooked, ", "))
		}
	})
	fmt.Fprint(c.err, "\nA worker may repeat their booked steps, and an import would skip the others.\n"+
		"Those may be in an earlier statement. Answer each as docs/restore.md says, before any worker starts.\n\n")
}
