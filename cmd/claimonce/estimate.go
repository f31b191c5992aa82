package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cost"
	"github.com/claimonce/claimonce/internal/rules"
)

func (a *app) estimate() *cobra.Command {
	l := cost.Load{Window: rules.DefaultWindow}
	cmd := &cobra.Command{
		Use: "estimate --rate N", Short: "Estimate a month's storage, requests and cost", Args: noKey,
		Long: `estimate computes the cost of 30 days of SQS and on-demand DynamoDB, with one reconciler. It uses
the counts in docs/costs.md and makes no call. Under AtLeastOnce, leave the first step out of --steps.

The default prices are in dollars, for us-east-1 in 2025, without free tiers, taxes and data
transfer. Prices vary, so look yours up.`,
		Example: `  claimonce estimate --rate 20
  claimonce estimate --rate 20 --result-size 10240 --window 7d --fifo --price-write 0.7`,
	}
	f := cmd.Flags()
	numberVar(f, &l.Rate, "rate", 0, "`operations` per second, on average (required)")
	numberVar(f, &l.Duplicates, "duplicates", 0.01, "`number` of duplicates per operation")
	f.IntVar(&l.Steps, "steps", 1, "`number` of steps per operation; 0 for a Call, except under AtMostOnce")
	f.IntVar(&l.Messages, "messages", 0, "`number` of messages that each operation sends")
	f.IntVar(&l.Result, "result-size", 100, "`bytes` of a result, after compression")
	durationVar(f, &l.Window, "window", "how long results are kept")
	f.BoolVar(&l.FIFO, "fifo", false, "the queue is a FIFO queue")
	numberVar(f, &l.Batch, "batch", 1, "`messages` in a batch on average, from 1 with little traffic to 10")
	numberVar(f, &l.Prices.Write, "price-write", 0.625, "`price` of a million write units")
	numberVar(f, &l.Prices.Read, "price-read", 0.125, "`price` of a million read units")
	numberVar(f, &l.Prices.Storage, "price-storage", 0.25, "`price` of a GB for a month")
	numberVar(f, &l.Prices.SQS, "price-sqs", 0.4, "`price` of a million requests to a standard queue")
	numberVar(f, &l.Prices.FIFO, "price-sqs-fifo", 0.5, "`price` of a million requests to a FIFO queue")
	cmd.RunE = func(*cobra.Command, []string) error {
		switch {
		case l.Rate == 0:
			return usage("set --rate to the number of operations per second")
		case l.Batch < 1 || l.Batch > 10:
			return usage("--batch is %v; a batch has 1 to 10 messages", l.Batch)
		case l.Result < 0 || l.Result > 390<<10 || l.Steps < 0 || l.Messages < 0:
			return usage("sizes and numbers must not be negative, " +
				"and a result of more than 390 KiB goes to a blob store: estimate it with --result-size 0")
		}
		return a.printBill(l.Bill())
	}
	return cmd
}

func (a *app) printBill(b cost.Bill) error {
	if a.asJSON {
		return a.print(b)
	}
	columns(a.out, func(line func(...string)) {
		line("operations per month", count(b.Operations))
		line("DynamoDB write units", count(b.WriteUnits))
		line("DynamoDB read units", count(b.ReadUnits))
		line("SQS requests", count(b.SQSRequests))
		line("stored items", count(b.Items))
		line("storage", fmt.Sprintf("%.2f GB", b.StorageGB))
		line("cost per month", fmt.Sprintf("%.2f", b.Money))
	})
	return nil
}

// count formats a number with thousands separators.
func count(n float64) string {
	s := fmt.Sprintf("%.0f", n)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}
