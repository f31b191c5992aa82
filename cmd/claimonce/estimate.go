package main

import (
	"fmt"
	"math"
	"time"

	"github.com/spf13/cobra"
)

// load is the input of an estimate. docs/costs.md has the measured counts behind it.
type load struct {
	rate       float64 // operations a second
	duplicates float64 // for each operation
	steps      int     // Begin calls of an operation
	messages   int     // that it sends
	result     int     // bytes, after compression
	window     span
	fifo       bool
	batch      float64
	prices     prices
}

// prices are for a million requests or units, and for a GB kept for a month.
type prices struct{ write, read, storage, sqs, fifo float64 }

const (
	recordBytes = 600 // a finished record with a short key and no result, DynamoDB's overhead included
	inlineBytes = 450 // of a result that still fits into the record's unit
	partBytes   = 230 // of an item with a result beside the result itself
	month       = 30 * 24 * time.Hour
)

// bill is what a month comes to.
type bill struct {
	Operations  float64 `json:"operations"`
	WriteUnits  float64 `json:"write_units"`
	ReadUnits   float64 `json:"read_units"`
	SQSRequests float64 `json:"sqs_requests"`
	Items       float64 `json:"items"`
	StorageGB   float64 `json:"storage_gb"`
	Money       float64 `json:"money"`
}

// writes are the units of one operation.
func (l load) writes() float64 {
	n := 2 + float64(l.steps) // claim and completion
	part := 0.0
	if l.result > inlineBytes {
		part = math.Ceil(float64(l.result+partBytes) / 1024)
	}
	if n += part; l.messages > 0 {
		n += 1 + part // Record the sending, and rewrite the result's item with its expiry.
	}
	return n
}

func (l load) bill() bill {
	b := bill{Operations: l.rate * month.Seconds()}
	deliveries := b.Operations * (1 + l.duplicates)
	b.WriteUnits = b.Operations * (l.writes() + l.duplicates)
	// A reconciler reads the attention list every minute and scans every hour.
	b.Items = l.rate * time.Duration(l.window).Seconds()
	size := float64(recordBytes + l.result)
	if l.result > inlineBytes {
		b.Items, size = 2*b.Items, (recordBytes+partBytes+float64(l.result))/2
	}
	scans := min(month.Hours(), month.Seconds()*100/max(b.Items, 1))
	b.ReadUnits = 8*month.Minutes() + scans*max(128, b.Items*size/8192)
	b.SQSRequests = deliveries*2/l.batch + b.Operations*float64(l.messages)
	b.StorageGB = b.Items * size / 1e9
	sqs := l.prices.sqs
	if l.fifo {
		sqs = l.prices.fifo
	}
	b.Money = (b.WriteUnits*l.prices.write+b.ReadUnits*l.prices.read+b.SQSRequests*sqs)/1e6 +
		b.StorageGB*l.prices.storage
	return b
}

func (a *app) estimate() *cobra.Command {
	l := load{window: span(15 * 24 * time.Hour)}
	cmd := &cobra.Command{
		Use: "estimate --rate N", Short: "Estimate storage, requests and money for a month", Args: noKey,
		Long: `estimate computes the cost of 30 days of SQS and on-demand DynamoDB, with one reconciler. It uses
the counts in docs/costs.md and makes no call.

The default prices are in dollars, for us-east-1 in 2025, without free tiers, taxes and data
transfer. Prices vary, so look yours up.`,
		Example: `  claimonce estimate --rate 20
  claimonce estimate --rate 20 --result-size 10240 --window 29d --fifo --price-write 0.7`,
	}
	f := cmd.Flags()
	numberVar(f, &l.rate, "rate", 0, "`operations` a second, on average; required")
	numberVar(f, &l.duplicates, "duplicates", 0.01, "`number` of duplicates for each operation")
	f.IntVar(&l.steps, "steps", 1, "`number` of Begin calls of each operation")
	f.IntVar(&l.messages, "messages", 0, "`number` of messages that each operation sends")
	f.IntVar(&l.result, "result-size", 100, "`bytes` of a result, after compression")
	f.Var(&l.window, "window", "how long results are kept")
	f.BoolVar(&l.fifo, "fifo", false, "the queue is a FIFO queue")
	numberVar(f, &l.batch, "batch", 1, "`messages` in a batch on average, from 1 with little traffic to 10")
	numberVar(f, &l.prices.write, "price-write", 0.625, "`price` of a million write units")
	numberVar(f, &l.prices.read, "price-read", 0.125, "`price` of a million read units")
	numberVar(f, &l.prices.storage, "price-storage", 0.25, "`price` of a GB for a month")
	numberVar(f, &l.prices.sqs, "price-sqs", 0.4, "`price` of a million requests to a standard queue")
	numberVar(f, &l.prices.fifo, "price-sqs-fifo", 0.5, "`price` of a million requests to a FIFO queue")
	cmd.RunE = func(*cobra.Command, []string) error {
		switch {
		case l.rate == 0:
			return usage("say with --rate how many operations a second there are")
		case l.batch < 1 || l.batch > 10:
			return usage("--batch is %v; a batch has 1 to 10 messages", l.batch)
		case l.result < 0 || l.result > 390<<10 || l.steps < 0 || l.messages < 0:
			return usage("sizes and numbers must not be negative, " +
				"and a result of more than 390 KiB goes to a blob store: estimate it with --result-size 0")
		}
		return a.tellBill(l.bill())
	}
	return cmd
}

func (a *app) tellBill(b bill) error {
	if a.asJSON {
		return a.print(b)
	}
	columns(a.out, func(line func(...string)) {
		line("operations a month", count(b.Operations))
		line("DynamoDB write units", count(b.WriteUnits))
		line("DynamoDB read units", count(b.ReadUnits))
		line("SQS requests", count(b.SQSRequests))
		line("items kept", count(b.Items))
		line("storage", fmt.Sprintf("%.2f GB", b.StorageGB))
		line("money a month", fmt.Sprintf("%.2f", b.Money))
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
