package main

import (
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cost"
	"github.com/claimonce/claimonce/internal/idempotency/rules"
)

// newEstimateCmd builds the command that prints the monthly AWS bill for a workload. Package cost does the arithmetic.
// A handler that records each of its side effects as a step pays one more write for each, except for the first under
// AtLeastOnce. The defaults assume a consumer.Job, or a consumer.Call that is not under AtMostOnce.
func (a *app) newEstimateCmd() *cobra.Command {
	w := cost.Workload{Window: rules.DefaultWindow}
	cmd := &cobra.Command{
		Use: "estimate --rate N", Short: "Estimate a month's storage, requests and cost", Args: requireNoArgs,
		Long: `estimate computes what one service pays for 30 days of SQS and on-demand DynamoDB, once its tables
have their full size. It includes point-in-time recovery and the reconciler's scans, and says what it
leaves out. It also warns if the load nears a limit of AWS. It uses the counts in docs/costs.md and
makes no call.

The defaults describe a Call or a Job. If your handler has steps, set --steps, but leave the first
out under AtLeastOnce. A Call under AtMostOnce needs --steps 1.

All prices are in US dollars. The defaults are those of us-east-1 in 2025. Prices vary, so look yours up.
Point-in-time recovery is priced at 80% of --price-storage.`,
		Example: `  claimonce estimate --rate 20
  claimonce estimate --rate 200 --batch 10 --steps 2 --audit-retention 400d --standby
  claimonce estimate --rate 20 --result-size 10240 --window 7d --fifo --price-write 0.7`,
	}
	f := cmd.Flags()
	numberVar(f, &w.Rate, "rate", 0, "`operations` per second, on average (required)")
	numberVar(f, &w.Duplicates, "duplicates", 0.01, "`number` of duplicates per operation")
	f.IntVar(&w.Steps, "steps", 0, "`number` of steps per operation")
	f.IntVar(&w.OutboxMessages, "messages", 0, "`number` of messages that each operation sends")
	f.IntVar(&w.ResultBytes, "result-size", 100, "`bytes` of a result, after compression")
	durationVar(f, &w.Window, "window", "how long results are kept")
	durationVar(f, &w.AuditRetention, "audit-retention", "workers keep an audit trail for this long, as in 400d")
	f.BoolVar(&w.HasStandbyRegion, "standby", false, "the tables have a replica in a standby region")
	f.BoolVar(&w.FIFO, "fifo", false, "the queue is a FIFO queue")
	numberVar(f, &w.BatchSize, "batch", 1, "`messages` in a batch on average, from 1 with little traffic to 10")
	numberVar(f, &w.Prices.Write, "price-write", 0.625, "`price` of a million write units")
	numberVar(f, &w.Prices.Read, "price-read", 0.125, "`price` of a million read units")
	numberVar(f, &w.Prices.Storage, "price-storage", 0.25, "`price` of a GB for a month")
	numberVar(f, &w.Prices.SQS, "price-sqs", 0.4, "`price` of a million requests to a standard queue")
	numberVar(f, &w.Prices.FIFO, "price-sqs-fifo", 0.5, "`price` of a million requests to a FIFO queue")
	cmd.RunE = func(*cobra.Command, []string) error {
		switch {
		case w.Rate == 0:
			return usageErrorf("set --rate to the number of operations per second")
		case w.BatchSize < 1 || w.BatchSize > 10:
			return usageErrorf("--batch is %v; a batch has 1 to 10 messages", w.BatchSize)
		case w.ResultBytes < 0 || w.ResultBytes > 390<<10 || w.Steps < 0 || w.OutboxMessages < 0:
			return usageErrorf("sizes and numbers must not be negative, " +
				"and a result of more than 390 KiB goes to a blob store: estimate it with --result-size 0")
		}
		return a.printEstimate(w)
	}
	return cmd
}

func (a *app) printEstimate(w cost.Workload) error {
	b := w.Bill()
	limits, omitted := quotaWarnings(w, b), disabledOptionCosts(w)
	if a.asJSON {
		return a.printJSON(struct {
			cost.Bill

			Currency    string   `json:"currency"`
			BatchSize   float64  `json:"batch_size"`
			Limits      []string `json:"limits,omitempty"`
			NotIncluded []string `json:"not_included"`
		}{b, "USD", w.BatchSize, limits, omitted})
	}
	fmt.Fprintf(a.stdout, "%s operations a month, %s stored records\n", formatCount(b.Operations),
		formatCount(b.Records))
	fmt.Fprintf(a.stdout, "Assumes an average SQS batch size of %g (--batch, from 1 to 10).\n", w.BatchSize)
	fmt.Fprint(a.stdout, "Costs are in US dollars, at the 2025 prices of us-east-1 unless you set --price-*.\n\n")
	a.printCharges(b)
	fmt.Fprintf(a.stdout, "\nOne scan takes %s. Scans are %.0f%% of the total.\n", formatScanTime(b.OneScan),
		100*b.ScanCostFraction())
	fmt.Fprintf(a.stdout, "One compare or export costs %.2f, and takes %s with enough cores.\n",
		b.OneExport.Cost, formatScanTime(b.OneExport))
	if len(limits) > 0 {
		fmt.Fprintf(a.stdout, "\nLimits (see docs/capacity.md):\n  %s\n", strings.Join(limits, "\n  "))
	}
	fmt.Fprintf(a.stdout, "\nNot included:\n  %s\n", strings.Join(omitted, "\n  "))
	return nil
}

// printCharges prints the lines of the bill. The reconciler has two: its scans of the whole table, and "lists", its
// index queries for operations that need attention and for unsent outbox messages.
func (a *app) printCharges(b cost.Bill) {
	line := func(name, quantity, unit string, money float64) {
		fmt.Fprintf(a.stdout, "%-22s %15s %-11s %10.2f\n", name, quantity, unit, money)
	}
	charge := func(name, unit string, c cost.Charge) {
		if c.Quantity > 0 {
			line(name, formatCount(max(c.Quantity, 1)), unit, c.Cost)
		}
	}
	tables := func(name string, t cost.TableCharges) {
		charge(name+": writes", "write units", t.Writes)
		charge(name+": storage", "GB", t.Storage)
		charge(name+": backups", "GB", t.Backups)
	}
	tables("records", b.RecordTable)
	charge("reconciler: scans", "read units", b.Scans)
	charge("reconciler: lists", "read units", b.ListQueries)
	charge("SQS", "requests", b.SQS)
	tables("audit trail", b.Audit)
	tables("standby", b.Standby)
	line("total per month", "", "", b.Total)
}

// quotaWarnings names the limits of AWS that a peak of twice the average load would exceed.
func quotaWarnings(w cost.Workload, b cost.Bill) (limits []string) {
	const (
		peak           = 2
		newTableWrites = 4000   // units per second
		tableQuota     = 40_000 // read or write units per second
		fifoCalls      = 300    // per second and action
	)
	writes := max(b.RecordTable.Writes.PerSecond(), b.Audit.Writes.PerSecond())
	if peak*writes > newTableWrites {
		limits = append(limits, fmt.Sprintf("A new table takes %s write units a second, and you average %s. "+
			"Set warm_write_units to your peak.", formatCount(newTableWrites), formatCount(writes)))
	}
	if units := max(writes, b.Scans.PerSecond()); peak*units > tableQuota {
		limits = append(limits, fmt.Sprintf("A table's quota is %s read or write units a second, and you average %s. "+
			"Ask AWS to raise it.", formatCount(tableQuota), formatCount(units)))
	}
	if w.FIFO && peak*w.ReceivesPerSecond() > fifoCalls {
		limits = append(limits, fmt.Sprintf("A FIFO queue takes %d receives a second, and you average %s. "+
			"Use high-throughput mode and many groups.", fifoCalls, formatCount(w.ReceivesPerSecond())))
	}
	return limits
}

// disabledOptionCosts prices the options that are off, because each can cost more than the rest of the bill.
func disabledOptionCosts(w cost.Workload) (omitted []string) {
	if w.AuditRetention == 0 {
		with := w
		with.AuditRetention = 400 * 24 * time.Hour
		omitted = append(omitted,
			fmt.Sprintf("an audit trail: --audit-retention 400d adds %.2f", with.Bill().Total-w.Bill().Total))
	}
	if !w.HasStandbyRegion {
		with := w
		with.HasStandbyRegion = true
		omitted = append(omitted, fmt.Sprintf("a standby region: --standby adds %.2f", with.Bill().Standby.Cost()))
	}
	return append(omitted,
		"other services on the same table: each one scans the records of all",
		"retries, lease renewals, idle polls, the producers' sends, and runs of compare or export",
		"compute, logs, metrics, alarms, KMS, blob stores, warm throughput, data transfer, taxes and free tiers")
}

func formatScanTime(p cost.TableScanEstimate) string {
	minutes := math.Ceil(p.Seconds / 60)
	if minutes <= 120 {
		return formatCount(minutes) + " min"
	}
	return formatCount(minutes/60) + " h"
}

// formatCount formats a number with thousands separators.
func formatCount(n float64) string {
	s := fmt.Sprintf("%.0f", n)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}
