// Package cost estimates a month of SQS and on-demand DynamoDB. docs/costs.md has the measured counts behind it.
package cost

import (
	"math"
	"time"
)

// Load is the input of an estimate.
type Load struct {
	Rate       float64 // operations per second
	Duplicates float64 // per operation
	Steps      int     // per operation, if they cost a write
	Messages   int     // outgoing messages per operation
	Result     int     // bytes, after compression
	Window     time.Duration
	FIFO       bool
	Batch      float64 // messages per SQS call
	Prices     Prices
}

// Prices are per million requests or units. Storage is per GB and month.
type Prices struct{ Write, Read, Storage, SQS, FIFO float64 }

const (
	recordBytes = 600 // a finished record with a short key and no result, including DynamoDB's overhead
	inlineBytes = 450 // the largest result that fits into the record's write unit
	month       = 30 * 24 * time.Hour

	writeUnitBytes     = 1024
	scanUnitBytes      = 8192 // A scan costs half a read unit for each 4 KiB.
	listUnits          = 16   // to read the two lists once
	leastScanUnits     = 128  // to scan an empty table
	scanRate           = 100  // records a second: the default of reconcile.Config.ScanRate
	sqsCallsPerMessage = 2    // a receive and a delete
)

// A Bill covers 30 days.
type Bill struct {
	Operations  float64 `json:"operations"`
	WriteUnits  float64 `json:"write_units"`
	ReadUnits   float64 `json:"read_units"`
	SQSRequests float64 `json:"sqs_requests"`
	Items       float64 `json:"items"`
	StorageGB   float64 `json:"storage_gb"`
	Money       float64 `json:"money"`
}

// units returns the cost of a write that stores the completed record, or that the record refuses.
func (l Load) units() float64 { return 1 + math.Ceil(float64(l.Result-inlineBytes)/writeUnitBytes) }

// Writes returns the write units of one operation.
func (l Load) Writes() float64 {
	n := 1 + float64(l.Steps) + l.units() // claim, steps and completion
	if l.Messages > 0 {
		n += l.units() // The record is written again when its messages are sent.
	}
	return n
}

// Bill computes the estimate.
func (l Load) Bill() Bill {
	b := Bill{Operations: l.Rate * month.Seconds()}
	deliveries := b.Operations * (1 + l.Duplicates)
	b.WriteUnits = b.Operations * (l.Writes() + l.Duplicates*l.units())
	// The workers together read the two lists every minute and scan every hour.
	b.Items = l.Rate * l.Window.Seconds()
	size := float64(recordBytes + l.Result)
	scans := min(month.Hours(), month.Seconds()*scanRate/max(b.Items, 1))
	b.ReadUnits = listUnits*month.Minutes() + scans*max(leastScanUnits, b.Items*size/scanUnitBytes)
	b.SQSRequests = deliveries*sqsCallsPerMessage/l.Batch + b.Operations*float64(l.Messages)
	b.StorageGB = b.Items * size / 1e9
	sqs := l.Prices.SQS
	if l.FIFO {
		sqs = l.Prices.FIFO
	}
	b.Money = (b.WriteUnits*l.Prices.Write+b.ReadUnits*l.Prices.Read+b.SQSRequests*sqs)/1e6 +
		b.StorageGB*l.Prices.Storage
	return b
}
