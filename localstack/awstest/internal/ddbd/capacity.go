package ddbd

import "github.com/claimonce/claimonce/localstack/awstest/internal/ddbd/attr"

// Capacity unit sizes, from
// https://docs.aws.amazon.com/amazondynamodb/latest/developerguide/read-write-operations.html
const (
	readUnitBytes  = 4 << 10
	writeUnitBytes = 1 << 10
)

// CapacityUsage holds the capacity units billed for a table. Read and Write include the indexes.
type CapacityUsage struct {
	Read, Write           float64
	IndexRead, IndexWrite float64
	Requests              int // requests of any kind that touched the table
}

// Usage returns the capacity billed for the table since it was created. It includes failed conditional writes, even
// though their responses do not report consumed capacity.
func (s *Server) Usage(table string) CapacityUsage {
	s.mu.Lock()
	defer s.mu.Unlock()
	if t := s.tables[table]; t != nil {
		return t.usage
	}
	return CapacityUsage{}
}

// capacityMeter accumulates the capacity units that one request consumes on one table.
type capacityMeter struct {
	table                 *table
	read, write           float64
	indexRead, indexWrite map[string]float64
}

func newCapacityMeter(t *table) *capacityMeter {
	return &capacityMeter{table: t, indexRead: map[string]float64{}, indexWrite: map[string]float64{}}
}

func capacityUnits(size, block int) float64 { return float64(max(1, (size+block-1)/block)) }

// addRead bills a read of size bytes. An eventually consistent read costs half as much.
func (cm *capacityMeter) addRead(size int, consistent bool, g *globalSecondaryIndex) {
	units := capacityUnits(size, readUnitBytes)
	if !consistent {
		units /= 2
	}
	if g == nil {
		cm.read += units
	} else {
		cm.indexRead[g.name] += units
	}
}

// addWrite bills a write. The table is billed for the larger of the old and new items, and each index for the entries
// that the write adds, changes or deletes.
func (cm *capacityMeter) addWrite(old, item attr.Item) {
	cm.addTableWrite(old, item)
	for _, g := range cm.table.indexes {
		if units := g.writeUnits(cm.table, old, item); units > 0 {
			cm.indexWrite[g.name] += units
		}
	}
}

func (cm *capacityMeter) addTableWrite(old, item attr.Item) {
	cm.write += capacityUnits(max(old.BilledBytes(), item.BilledBytes()), writeUnitBytes)
}

// writeUnits returns the index's cost for a write, as documented in "Provisioned throughput considerations for Global
// Secondary Indexes". An unchanged entry is free. Adding, changing or deleting an entry costs one write, and changing
// its key costs two.
func (g *globalSecondaryIndex) writeUnits(t *table, old, item attr.Item) float64 {
	oldKey, oldEntry := g.entryForItem(t, old)
	newKey, newEntry := g.entryForItem(t, item)
	oldUnits, newUnits := capacityUnits(oldEntry.BilledBytes(), writeUnitBytes),
		capacityUnits(newEntry.BilledBytes(), writeUnitBytes)
	switch {
	case oldEntry == nil && newEntry == nil:
		return 0
	case oldEntry == nil:
		return newUnits
	case newEntry == nil:
		return oldUnits
	case oldKey != newKey:
		return oldUnits + newUnits
	case oldEntry.Equal(newEntry):
		return 0
	default:
		return max(oldUnits, newUnits)
	}
}

// multiplyUnits scales the metered capacity by factor. It is used for transactions, which are billed double.
func (cm *capacityMeter) multiplyUnits(factor float64) {
	cm.read *= factor
	cm.write *= factor
	for _, m := range []map[string]float64{cm.indexRead, cm.indexWrite} {
		for name := range m {
			m[name] *= factor
		}
	}
}

// addToUsage adds the metered capacity to the table's usage.
func (cm *capacityMeter) addToUsage() {
	indexRead, indexWrite := sum(cm.indexRead), sum(cm.indexWrite)
	u := &cm.table.usage
	u.Requests++
	u.Read += cm.read + indexRead
	u.Write += cm.write + indexWrite
	u.IndexRead += indexRead
	u.IndexWrite += indexWrite
}

func sum(m map[string]float64) float64 {
	total := 0.0
	for _, units := range m {
		total += units
	}
	return total
}

type capacityUnitsOutput struct {
	CapacityUnits      float64
	ReadCapacityUnits  float64 `json:",omitempty"`
	WriteCapacityUnits float64 `json:",omitempty"`
}

type consumedCapacity struct {
	TableName string
	capacityUnitsOutput
	Table                  *capacityUnitsOutput           `json:",omitempty"`
	GlobalSecondaryIndexes map[string]capacityUnitsOutput `json:",omitempty"`
}

// consumedCapacity returns the ConsumedCapacity field of a response, or nil if it was not requested. For transactions,
// it also reports read and write units separately.
func (cm *capacityMeter) consumedCapacity(mode string, transaction bool) *consumedCapacity {
	if mode != "TOTAL" && mode != "INDEXES" {
		return nil
	}
	split := func(read, write float64) capacityUnitsOutput {
		c := capacityUnitsOutput{CapacityUnits: read + write}
		if transaction {
			c.ReadCapacityUnits = read
			c.WriteCapacityUnits = write
		}
		return c
	}
	out := &consumedCapacity{TableName: cm.table.name}
	out.capacityUnitsOutput = split(cm.read+sum(cm.indexRead), cm.write+sum(cm.indexWrite))
	if mode == "TOTAL" {
		return out
	}
	tableUnits := split(cm.read, cm.write)
	out.Table = &tableUnits
	for _, g := range cm.table.indexes {
		if read, write := cm.indexRead[g.name], cm.indexWrite[g.name]; read+write > 0 {
			if out.GlobalSecondaryIndexes == nil {
				out.GlobalSecondaryIndexes = map[string]capacityUnitsOutput{}
			}
			out.GlobalSecondaryIndexes[g.name] = split(read, write)
		}
	}
	return out
}

func checkReturnConsumedCapacity(mode string) error {
	return checkEnum(mode, "returnConsumedCapacity", "INDEXES", "TOTAL", "NONE")
}

// capacityMeters holds one request's meter for each table, in order of first use.
type capacityMeters []*capacityMeter

func (m *capacityMeters) forTable(t *table) *capacityMeter {
	for _, cm := range *m {
		if cm.table == t {
			return cm
		}
	}
	cm := newCapacityMeter(t)
	*m = append(*m, cm)
	return cm
}

func (m capacityMeters) multiplyUnits(factor float64) {
	for _, cm := range m {
		cm.multiplyUnits(factor)
	}
}

func (m capacityMeters) addToUsage() {
	for _, cm := range m {
		cm.addToUsage()
	}
}

func (m capacityMeters) consumedCapacity(mode string, transaction bool) []*consumedCapacity {
	var out []*consumedCapacity
	for _, cm := range m {
		if c := cm.consumedCapacity(mode, transaction); c != nil {
			out = append(out, c)
		}
	}
	return out
}
