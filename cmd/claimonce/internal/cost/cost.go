// Package cost estimates the monthly bill for SQS and on-demand DynamoDB.
// docs/costs.md has the measured counts behind it, and the sources of AWS's rules.
package cost

import (
	"math"
	"time"
)

// Workload is the input of an estimate. Each operation leaves one record in DynamoDB, which is kept for Window.
type Workload struct {
	Rate             float64 // operations per second
	Duplicates       float64 // per operation
	Steps            int     // separately recorded side effects per operation; each costs a write
	OutboxMessages   int     // outbox messages per operation
	ResultBytes      int     // bytes, after compression
	Window           time.Duration
	AuditRetention   time.Duration // 0 if workers keep no audit trail
	HasStandbyRegion bool          // both tables have a replica in another region
	FIFO             bool
	BatchSize        float64 // messages per SQS call
	Prices           Prices
}

// Prices are per million requests or units. Storage is per GB and month.
type Prices struct{ Write, Read, Storage, SQS, FIFO float64 }

// How AWS bills.
const (
	month             = 30 * 24 * time.Hour
	writeUnitBytes    = 1024
	scanUnitBytes     = 8192 // A scan costs half a read unit for each 4 KiB.
	itemOverheadBytes = 100  // Each item pays them in storage, but not in reads and writes.
	// backupPriceRatio is the price of point-in-time recovery, as a share of the price of storage.
	backupPriceRatio = 0.8
)

// What workers store and call.
const (
	recordBytes          = 520 // a terminal record with a short key, one step and no result
	maxInlineResultBytes = 450 // the largest result that fits into the record's write unit
	sqsCallsPerMessage   = 2   // a receive and a delete

	auditEntryBytes          = 450
	auditEntriesPerOperation = 2 // the claim and the outcome
	auditCopies              = 1 // of the outcome, for the console
	auditCopyTTL             = 48 * time.Hour
)

// The defaults of the reconciler, the background task that resolves unknown outcomes. Each minute it queries an index
// for two lists: operations that need attention, and unsent outbox messages. It also scans the whole table slowly, to
// find the operations of dead workers, and saves its progress in a checkpoint item.
const (
	listReadUnitsPerMinute = 17  // to read the two lists and the checkpoint, each minute
	minScanUnits           = 128 // to scan an empty table
	minScanRate            = 100 // records per second
	minScanTime            = time.Hour
	maxScanTime            = 20 * time.Hour

	largeScanInterval = 24 * time.Hour
)

// The defaults of the commands compare and export, which each scan the whole table once.
const (
	minExportRate  = 25_000 // records per second
	exportTime     = 90 * time.Minute
	maxExportUnits = 10_000 // per second
)

// A Bill covers 30 days in which the tables have their full size.
type Bill struct {
	Operations float64 `json:"operations"`
	Records    float64 `json:"records"`

	RecordTable TableCharges `json:"table"` // of the records
	ListQueries Charge       `json:"lists"`
	Scans       Charge       `json:"scans"`
	SQS         Charge       `json:"sqs"`
	Audit       TableCharges `json:"audit"`
	Standby     TableCharges `json:"standby"`

	Total float64 `json:"total"`

	OneScan   TableScanEstimate `json:"one_scan"`
	OneExport TableScanEstimate `json:"one_export"` // also one compare; not part of Total
}

// A Charge is one line of a bill.
type Charge struct {
	Quantity float64 `json:"quantity"` // units, requests or GB
	Cost     float64 `json:"cost"`
}

// TableCharges are the charges for writing and keeping one or more tables.
type TableCharges struct {
	Writes  Charge `json:"writes"`
	Storage Charge `json:"storage"`
	Backups Charge `json:"backups"`
}

// Cost returns the sum of the charges.
func (t TableCharges) Cost() float64 { return t.Writes.Cost + t.Storage.Cost + t.Backups.Cost }

// A TableScanEstimate reads the whole table once.
type TableScanEstimate struct {
	Seconds   float64 `json:"seconds"`
	ReadUnits float64 `json:"read_units"`
	Cost      float64 `json:"cost"`
}

// PerSecond returns the average rate of a charge for units or requests.
func (c Charge) PerSecond() float64 { return c.Quantity / month.Seconds() }

// ScanCostFraction returns the scans' share of the total, from 0 to 1.
func (b Bill) ScanCostFraction() float64 {
	if b.Total == 0 {
		return 0
	}
	return b.Scans.Cost / b.Total
}

// writeUnitsPerRecord returns the cost of a write that stores the completed record, or of a duplicate's conditional
// write that fails on it.
func (w Workload) writeUnitsPerRecord() float64 {
	return 1 + math.Ceil(float64(w.ResultBytes-maxInlineResultBytes)/writeUnitBytes)
}

// WriteUnitsPerOperation returns the write units of one operation.
func (w Workload) WriteUnitsPerOperation() float64 {
	n := 1 + float64(w.Steps) + w.writeUnitsPerRecord() // claim, steps and completion
	if w.OutboxMessages > 0 {
		n += w.writeUnitsPerRecord() // The record is written again when its messages are sent.
	}
	return n
}

// ReceivesPerSecond returns the receive calls per second. There are as many deletes.
func (w Workload) ReceivesPerSecond() float64 { return w.Rate * (1 + w.Duplicates) / w.BatchSize }

// Bill computes the estimate.
func (w Workload) Bill() Bill {
	b := Bill{Operations: w.Rate * month.Seconds(), Records: w.Rate * w.Window.Seconds()}
	size := float64(recordBytes + w.ResultBytes)
	// The reconciler saves its checkpoint each minute.
	accepted := b.Operations*w.WriteUnitsPerOperation() + month.Minutes()
	rejected := b.Operations * w.Duplicates * w.writeUnitsPerRecord()
	b.RecordTable = w.tableCharges(accepted+rejected, gigabytes(b.Records, size))

	tableUnits := b.Records * size / scanUnitBytes
	b.OneScan = w.estimateTableScan(max(minScanUnits, tableUnits), ScanSeconds(b.Records))
	b.OneExport = w.estimateTableScan(tableUnits, max(min(b.Records/minExportRate, exportTime.Seconds()),
		tableUnits/maxExportUnits))
	b.Scans = chargePerMillion(b.OneScan.ReadUnits*month.Seconds()/ScanIntervalSeconds(b.Records), w.Prices.Read)
	b.ListQueries = chargePerMillion(listReadUnitsPerMinute*month.Minutes(), w.Prices.Read)
	b.SQS = w.sqsCharge()
	b.Audit = w.auditCharges()
	if w.HasStandbyRegion {
		// A rejected write is not replicated. A deletion by TTL is free in one region, but billed in the other.
		deletions := b.Operations*w.writeUnitsPerRecord() + b.Audit.Writes.Quantity
		stored := b.RecordTable.Storage.Quantity + b.Audit.Storage.Quantity
		b.Standby = w.tableCharges(accepted+b.Audit.Writes.Quantity+deletions, stored)
	}
	b.Total = b.RecordTable.Cost() + b.Scans.Cost + b.ListQueries.Cost + b.SQS.Cost + b.Audit.Cost() + b.Standby.Cost()
	return b
}

// ScanIntervalSeconds returns the time from the start of one scan to the start of the next.
func ScanIntervalSeconds(records float64) float64 {
	if records/minScanRate > maxScanTime.Seconds() {
		return largeScanInterval.Seconds()
	}
	return ScanSeconds(records)
}

// ScanSeconds returns how long one scan takes.
func ScanSeconds(records float64) float64 {
	return min(max(records/minScanRate, minScanTime.Seconds()), maxScanTime.Seconds())
}

func (w Workload) sqsCharge() Charge {
	price := w.Prices.SQS
	if w.FIFO {
		price = w.Prices.FIFO
	}
	calls := w.ReceivesPerSecond()*sqsCallsPerMessage + w.Rate*float64(w.OutboxMessages)
	return chargePerMillion(calls*month.Seconds(), price)
}

func (w Workload) auditCharges() TableCharges {
	if w.AuditRetention == 0 {
		return TableCharges{}
	}
	entries := w.Rate * auditEntriesPerOperation
	copies := w.Rate * auditCopies
	stored := entries*w.AuditRetention.Seconds() + copies*min(auditCopyTTL, w.AuditRetention).Seconds()
	return w.tableCharges((entries+copies)*month.Seconds(), gigabytes(stored, auditEntryBytes))
}

func (w Workload) tableCharges(writeUnits, gb float64) TableCharges {
	return TableCharges{
		Writes:  chargePerMillion(writeUnits, w.Prices.Write),
		Storage: Charge{gb, gb * w.Prices.Storage},
		Backups: Charge{gb, gb * w.Prices.Storage * backupPriceRatio},
	}
}

func (w Workload) estimateTableScan(readUnits, seconds float64) TableScanEstimate {
	return TableScanEstimate{
		Seconds: seconds, ReadUnits: readUnits, Cost: chargePerMillion(readUnits, w.Prices.Read).Cost,
	}
}

func chargePerMillion(n, price float64) Charge { return Charge{n, n * price / 1e6} }

func gigabytes(items, itemBytes float64) float64 {
	return items * (itemBytes + itemOverheadBytes) / 1e9
}
