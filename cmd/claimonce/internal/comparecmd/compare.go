package comparecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/text/unicode/norm"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cli"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/cmdflag"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/exit"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/shellword"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/termtext"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/textfile"
	"github.com/claimonce/claimonce/internal/sentinel"
	"github.com/claimonce/claimonce/internal/std/csvtable"
	"github.com/claimonce/claimonce/internal/tablescan"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/ops/compare"
)

const compareHelp = `compare checks a provider's statement against the records of one operation. It makes no changes
without --apply or --yes.

The statement must be CSV with a header. One column holds the downstream key that was sent to the
provider, and another holds the provider's id. You can pass several files, and they may overlap. Use -
to read standard input.

It exits with 5 if it finds one of these discrepancies:
  duplicate     the step was booked more than once, or under an id that differs from the recorded one
  unexpected    the step was booked, but its record says that it had no effect
  returned      the statement shows the step's payment as declined or returned
  wrong_amount  with --amount: the booked amount differs from the record's label
  missing       the record says that the step took effect, but it is not in the statement
  no_record     no record matches a paid line, which may be a payment made by hand
  unreadable    the record is corrupt, or from a newer version

A booked step that is still running or unknown is not a discrepancy, but must not be retried. --json
prints it with the kind unknown.

compare exits with 0 only if it checked the period from --from to --to, it found the operation and its
steps in the records, and you classified or ignored every line. Otherwise it exits with 3 and explains
what is missing.

Classify lines with --paid, --declined, --returned and --ignore. Each flag takes column=value and can be
repeated. The values "negative" and "positive" match the sign of an amount. A line counts as paid only
if all of its classified columns mark it as paid.

Exclude the account's other business with --ignore, which works on any column and takes patterns, as in
--ignore 'Description=Payroll *'. A pattern never excludes a line whose reference is a downstream key.

--amount COLUMN=LABEL checks each payment against a label, ignoring signs. Add a divisor to a side that
is in minor units, as in Amount=cents/100, or its decimal mark if that is unclear, as in Betrag/,=total/.
One divisor cannot fit currencies with different numbers of decimals, so compare refuses that.

--apply records the unknown and unexpected payments that the statement proves, as resolve would, and
prints what to do about the others. It needs --amount, and --final with the value that only a final
payment has. A line must match --final in every column that you name, and must not rely on --paid
COLUMN=*. The line of a completed step must confirm the --id column, unless you add --id-verified.

--apply never allows a retry, and changes nothing if the comparison is inconclusive. With only --reason,
it is a preview. It makes 50 decisions per second, or one for every 100 records of --rate. You can
interrupt the command and run it again.

compare scans the whole table, which costs half a read unit per 4 KiB. See docs/reconciliation.md for
what it cannot detect.

With --keys, compare reads no records, which is useful after a restore. It derives the downstream keys
from a list of the producer's keys, and prints the keys whose steps were all booked. All other output
goes to standard error. The list is either one key per line, or CSV with the columns "tenant" and "key".
An optional third column, "steps", lists the steps specific to each key, such as "pay/line-1
pay/line-2". A key with a booked --compensation step is never printed as paid. If any key is unpaid,
compare exits with 3, because the statement may be outdated.`

// statusFlags lists the flags that classify the lines of a statement.
//
//nolint:gochecknoglobals // It is a constant table.
var statusFlags = [...]struct {
	name, meaning string
	status        compare.LineStatus
}{
	{"paid", "have moved money, or still may", compare.LinePaid},
	{"declined", "are failed requests", compare.LineDeclined},
	{"returned", "reverse a payment", compare.LineReturned},
	{"ignore", "are fees or other business; * stands for any text", compare.LineIgnored},
}

// A compareCmd is one run of the compare command, which finds duplicate and missing payments. It matches the lines of a
// provider's statement to steps, the individual side effects of an operation, such as one payment. A line identifies
// its step by the provider's id or by the downstream key (the idempotency key sent to the provider). A step is "booked"
// if the statement shows it as paid.
type compareCmd struct {
	*app

	statement compare.Statement
	columns   compare.StatementColumns
	statuses  [len(statusFlags)][]string
	rate      cmdflag.ReadRate
	showIDs   bool
	amount    string

	// These fields are used only to record payments.
	actor   triage.Actor
	confirm *cli.ConfirmFlags

	// These fields are used only with --keys.
	keysFile      string
	compensations []string

	files []string
}

func (a *app) newCompareCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use: "compare FILE...", Short: "Check a provider's statement against the records", Long: compareHelp,
		Example: `  claimonce compare -o refund --from 2026-06-01 --to 2026-06-03 monday.csv tuesday.csv \
    --paid Status=paid --paid Status=pending --declined Status=declined
  claimonce compare -o refund --from 2026-06-01 --to 2026-07-01 june.csv \
    --reference 'End to end' --id Booking --paid Amount=negative --returned Amount=positive
  claimonce compare -o refund --from 2026-06-01 --to 2026-06-03 statement.csv \
    --final Status=paid --paid Status=pending --amount Amount=cents/100 --reason booked --apply
  claimonce compare -o refund --step refund --keys sent.txt statement.csv \
    --paid Status=paid --paid Status=pending --declined Status=declined > paid.txt`,
	}
	c := &compareCmd{app: a, confirm: cli.AddConfirmFlags(cmd)}
	c.addFlags(cmd)
	cmd.RunE = func(cmd *cobra.Command, files []string) error {
		c.files = files
		if err := c.checkFlags(cmd); err != nil {
			return err
		}
		if c.keysFile != "" {
			return c.reportPaidKeys()
		}
		if err := c.readStatements(); err != nil {
			return err
		}
		if err := a.DB.Connect(cmd.Context()); err != nil {
			return err
		}
		return c.compareWithRecords(cmd.Context())
	}
	return cmd
}

func (c *compareCmd) addFlags(cmd *cobra.Command) {
	f, s := cmd.Flags(), &c.statement
	c.AddScopeFlags(cmd, (*triage.Scope)(&s.Scope))
	f.StringVar(&c.columns.Reference, "reference", "reference", "`column` with the downstream key; '' if there is none")
	f.StringVar(&c.columns.ID, "id", "id", "`column` with the provider's id; '' if there is none")
	for i, flag := range statusFlags {
		f.StringArrayVar(&c.statuses[i], flag.name, nil, "lines with this `column=value` "+flag.meaning)
	}
	f.StringSliceVar(&s.Steps, "step", nil,
		"`name` of a step that the provider performs; repeatable (default: the booked steps)")
	f.Var((*cmdflag.Time)(&s.From), "from", "start of the period that the statement fully covers (time or UTC date)")
	f.Var((*cmdflag.Time)(&s.To), "to", "end of the statement's period, exclusive (time or UTC date)")
	s.MaxLatency = time.Hour
	cmdflag.DurationVar(f, &s.MaxLatency, "max-latency", "how long a request can take to appear in a statement")
	f.BoolVar(&c.showIDs, "result", false, "also show the recorded provider ids, which may reveal results")
	f.StringVar(&c.amount, "amount", "", "check each payment's amount, as `column=label`; add /100 to a side in cents")
	f.BoolVar(&s.Amount.Optional, "without-amount", false,
		"accept and record payments whose records have no amount, such as the items of a loop")
	f.StringArrayVar(&c.columns.Final, "final", nil,
		"lines with this `column=value` are paid and can no longer fail (required to record payments)")
	f.BoolVar(&s.IDsVerified, "id-verified", false, "confirm that the --id column holds the ids that the steps return")
	c.DB.AddActorFlags(cmd, &c.actor, "`text` for the records and the audit trail (required to record payments)")
	c.rate.AddFlag(cmd)
	f.StringVar(&c.keysFile, "keys", "", "print which keys in this `file` were paid, without reading records")
	f.StringSliceVar(&c.compensations, "compensation", nil,
		"with --keys: `name` of a step that runs only after a decline; repeatable")
}

func (c *compareCmd) checkFlags(cmd *cobra.Command) error {
	s := c.statement
	switch {
	case len(c.files) == 0:
		return exit.Usagef("specify a statement file, or - for standard input")
	case s.Operation == "":
		return exit.Usagef("specify the operation with --operation")
	case c.columns.Reference == "" && c.columns.ID == "":
		return exit.Usagef("specify a column with --reference or --id")
	case c.columns.Reference == "" && c.keysFile != "":
		return exit.Usagef("--keys needs --reference, because provider ids can only be matched against records")
	case !s.To.IsZero() && !s.From.Before(s.To):
		return exit.Usagef("--to must be after --from; for a single day, set --to to the following day")
	case len(c.compensations) > 0 && c.keysFile == "":
		return exit.Usagef("--compensation needs --keys; otherwise the steps are read from the records")
	case c.keysFile != "" && !c.namesPaidValue(): // With --keys, only the statement shows what was paid.
		return exit.Usagef("--keys needs --paid with each value, as in --paid Status=paid --paid Status=pending, " +
			"or a declined request would count as paid; see docs/runbooks.md#compare-needs-a-status-column")
	case s.MaxLatency == 0:
		return exit.Usagef("--max-latency must be greater than 0")
	}
	for _, name := range []string{
		"from", "to", "max-latency", "result", "rate", "amount", "without-amount", "final", "id-verified",
		"reason", "apply", "yes",
	} {
		if c.keysFile != "" && cmd.Flags().Changed(name) {
			return exit.Usagef("--%s cannot be used with --keys, which checks every line and reads no records", name)
		}
	}
	if cmd.Flags().Changed("amount") { // An empty value, as from an unset variable, must not turn the check off.
		if err := c.parseAmountFlag(); err != nil {
			return err
		}
	}
	return cmp.Or(c.checkApplyFlags(), c.parseColumns())
}

// namesPaidValue reports whether --paid has a value other than *, which says nothing about a line.
func (c *compareCmd) namesPaidValue() bool {
	return slices.ContainsFunc(c.statuses[0], func(cell string) bool { return valueOfFlag(cell) != "*" })
}

func valueOfFlag(cell string) string {
	_, value, _ := strings.Cut(cell, "=")
	return strings.TrimSpace(value)
}

func (c *compareCmd) parseColumns() error {
	// An accented letter has two forms in Unicode, so convert both the flags and the statements to the same one.
	c.columns.Reference, c.columns.ID = norm.NFC.String(c.columns.Reference), norm.NFC.String(c.columns.ID)
	c.columns.Statuses = map[string]compare.LineStatus{}
	for i, flag := range statusFlags {
		for _, cell := range c.statuses[i] {
			if strings.Index(cell, "=") < 1 {
				return exit.Usagef("--%s needs a column and a value, as in Status=VALUE", flag.name)
			}
			cell = csvtable.Fold(norm.NFC.String(cell))
			if other, ok := c.columns.Statuses[cell]; ok && other != flag.status {
				return exit.Usagef("%s is in both --%s and another flag; remove one", shellword.Quote(cell), flag.name)
			}
			c.columns.Statuses[cell] = flag.status
		}
	}
	return c.parseFinalFlags()
}

func (c *compareCmd) readStatements() error {
	for _, name := range c.files {
		err := textfile.Read(c.Stdin, name, textfile.MaxStatementBytes, func(r io.Reader) error {
			lines, err := compare.ReadStatement(name, norm.NFC.Reader(r), c.columns)
			if c.statement.Lines == nil { // Avoid a copy, which would take 80 MB for a million lines.
				c.statement.Lines = lines
			} else {
				c.statement.Lines = append(c.statement.Lines, lines...)
			}
			return err
		})
		if errors.Is(err, csvtable.ErrOtherHeader) {
			return exit.Usagef("%w. Name the columns with --reference and --id", err)
		}
		if errors.Is(err, csvtable.ErrNoHeader) {
			return exit.Usagef("%w. Name the columns with --reference and --id. If the file has no header, "+
				"add a first line with the column names", err)
		}
		if errors.Is(err, textfile.ErrTooLarge) {
			return fmt.Errorf("%w. If it is, download each day as its own file, and pass them all to one command", err)
		}
		if err != nil {
			return err
		}
	}
	// The lines stay in memory until the command ends, so the default of letting the heap double wastes a lot of it.
	const manyLines, gcPercent = 100_000, 40
	if len(c.statement.Lines) >= manyLines && c.Env.Getenv("GOGC") == "" {
		debug.SetGCPercent(gcPercent)
	}
	return nil
}

// addHintsIfInconclusive wraps a [compare.ErrInconclusive] error with an exit code and with hints about the flags to
// set, which package compare doesn't know about. It returns other errors unchanged.
func (c *compareCmd) addHintsIfInconclusive(err error) error {
	if !errors.Is(err, compare.ErrInconclusive) {
		return err
	}
	var hints []string
	if errors.Is(err, sentinel.ErrUnclassifiedLines) {
		hints = append(hints, "Classify the lines with --paid, --declined or --returned. "+
			"A pending payment counts as paid.\nExclude fees and other business with --ignore.")
	}
	hints = slices.Concat(hints, ignoreHints(err), c.amountHints(err))
	if c.keysFile == "" && (c.statement.From.IsZero() || c.statement.To.IsZero()) {
		hints = append(hints, "Set the statement's period with --from and --to.")
	}
	if c.recordsPayments() {
		hints = append(hints, "Nothing was recorded. Fix these problems, and run the command again.")
	}
	hints = append(hints, "For all flags, see claimonce compare --help")
	return exit.WithCode(exit.Rejected, fmt.Errorf("%w\n%s", err, strings.Join(hints, "\n")))
}

// ignoreHints returns the flag that excludes each line without an amount, given the error of a comparison.
func ignoreHints(err error) (hints []string) {
	var joined interface{ Unwrap() []error }
	if !errors.As(err, &joined) {
		return nil
	}
	for _, cause := range joined.Unwrap() {
		if line, ok := errors.AsType[triage.IgnorableLineError](cause); ok {
			hints = append(hints, termtext.Sanitize(fmt.Sprintf(
				"If %s is neither a payment nor a return, such as a balance, add --ignore %s",
				line.Location, shellword.Quote(line.Rule),
			)))
		}
	}
	return hints
}

func (c *compareCmd) compareWithRecords(ctx context.Context) error {
	opts, finish := c.ScanOptions(c.rate)
	c.statement.ScanRate = opts.Rate
	c.statement.Progress = func(p compare.ScanProgress) { opts.Progress(tablescan.Progress(p)) }
	result, err := compare.Run(ctx, c.DB.AdminClient().Dedupe, c.statement)
	finish()
	if err != nil && !errors.Is(err, compare.ErrInconclusive) {
		return err
	}
	inconclusiveErr := c.addHintsIfInconclusive(err)
	if err := c.printComparison(result, inconclusiveErr == nil); err != nil {
		return err
	}
	if c.recordsPayments() && inconclusiveErr == nil {
		return c.recordPayments(ctx, result)
	}
	if n := len(result.Discrepancies); n > 0 {
		return exit.WithCode(exit.Discrepancies,
			errors.Join(fmt.Errorf("found %s", termtext.Pluralize(n, "discrepancy")), inconclusiveErr))
	}
	return inconclusiveErr
}
