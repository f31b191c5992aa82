package ddbd

import (
	"encoding/binary"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/claimonce/claimonce/localstack/awstest/internal/ddbd/attr"
	"github.com/claimonce/claimonce/localstack/awstest/internal/wire"
)

// keyAttr is one attribute of a key.
type keyAttr struct {
	name string
	kind attr.Kind
}

// keySchema is a partition key and, where sort.name is set, a sort key.
type keySchema struct{ hash, sort keyAttr }

func (k keySchema) attrs() []keyAttr {
	if k.sort.name == "" {
		return []keyAttr{k.hash}
	}
	return []keyAttr{k.hash, k.sort}
}

func (k keySchema) has(name string) bool {
	return name != "" && (k.hash.name == name || k.sort.name == name)
}

// rowKey reads the key out of an item that is known to have it.
func (k keySchema) rowKey(item attr.Item, tie string) rowKey {
	sort := ""
	if k.sort.name != "" {
		sort = item[k.sort.name].OrderPreservingEncoding()
	}
	return newRowKey(item[k.hash.name].OrderPreservingEncoding(), sort, tie)
}

// extractKey returns the key's attributes of item.
func (k keySchema) extractKey(item attr.Item) attr.Item {
	out := attr.Item{}
	for _, a := range k.attrs() {
		if v := item[a.name]; v.Exists() {
			out[a.name] = v
		}
	}
	return out
}

// A table is an emulated DynamoDB table: its items, and the indexes on them. The server's mu guards it.
//
// Invariants:
//   - Each index holds exactly the items that have its keys. So every write goes through putOrDeleteItem.
//   - A stored item is never changed, only replaced. So a response or a stale read can share it without a copy.
//   - undoLog is in order of time. It has every write that a stale read may still have to undo.
type table struct {
	name, id          string
	arn               string
	created           time.Time
	definitions       []attributeDefinition
	keys              keySchema
	onDemand          bool
	throughput        throughput
	deletionProtected bool
	ttlAttribute      string // the attribute, "" while off
	indexes           []*globalSecondaryIndex
	rows              sortedRows
	undoLog           []staleReadUndoEntry
	usage             CapacityUsage
}

// findTable finds a table by name or ARN; the message is that of item operations.
func (s *Server) findTable(name string) (*table, error) {
	if name == "" {
		return nil, missingMemberError("tableName")
	}
	t := s.tables[tableName(name)]
	if t == nil {
		return nil, apiError(codeNotFound, "Requested resource not found")
	}
	return t, nil
}

// findTableForControlPlane is findTable with the error message of table operations, such as DescribeTable.
func (s *Server) findTableForControlPlane(name string) (*table, error) {
	t, err := s.findTable(name)
	if e, ok := err.(*wire.Error); ok && e.Code == codeNotFound {
		return nil, apiError(codeNotFound, "Requested resource not found: Table: %s not found", tableName(name))
	}
	return t, err
}

func tableName(nameOrARN string) string {
	if strings.HasPrefix(nameOrARN, "arn:") {
		return nameOrARN[strings.LastIndexByte(nameOrARN, '/')+1:]
	}
	return nameOrARN
}

func (t *table) index(name string) *globalSecondaryIndex {
	i := slices.IndexFunc(t.indexes, func(x *globalSecondaryIndex) bool { return x.name == name })
	if i < 0 {
		return nil
	}
	return t.indexes[i]
}

// globalSecondaryIndex is a global secondary index.
type globalSecondaryIndex struct {
	name       string
	keys       keySchema
	projection indexProjection
	throughput throughput
	rows       sortedRows
}

// entryForItem is what the index holds of a table's item: nil for one without the index's keys,
// which makes the index sparse.
func (g *globalSecondaryIndex) entryForItem(t *table, item attr.Item) (rowKey, attr.Item) {
	if item == nil {
		return rowKey{}, nil
	}
	for _, a := range g.keys.attrs() {
		if v := item[a.name]; v.Kind != a.kind {
			return rowKey{}, nil
		}
	}
	return g.keys.rowKey(item, encodePrimaryKey(t.keys.rowKey(item, ""))), g.project(t, item)
}

func (g *globalSecondaryIndex) project(t *table, item attr.Item) attr.Item {
	if g.projection.ProjectionType == projectAll {
		return item
	}
	out := t.keys.extractKey(item)
	maps.Copy(out, g.keys.extractKey(item))
	for _, name := range g.projection.NonKeyAttributes {
		if v := item[name]; v.Exists() {
			out[name] = v
		}
	}
	return out
}

// encodePrimaryKey makes one string of a table's key, the length first so that no two keys share it.
func encodePrimaryKey(k rowKey) string {
	return string(binary.BigEndian.AppendUint16(nil, uint16(len(k.part)))) + k.part + k.sort
}

// putOrDeleteItem replaces the item under k in the table and all its indexes; nil deletes.
func (t *table) putOrDeleteItem(k rowKey, old, item attr.Item) {
	t.rows.put(k, item)
	for _, x := range t.indexes {
		x.replace(t, old, item)
	}
}

func (g *globalSecondaryIndex) replace(t *table, old, item attr.Item) {
	oldKey, oldEntry := g.entryForItem(t, old)
	newKey, newEntry := g.entryForItem(t, item)
	if oldEntry != nil && (newEntry == nil || oldKey != newKey) {
		g.rows.put(oldKey, nil)
	}
	if newEntry != nil {
		g.rows.put(newKey, newEntry)
	}
}

const (
	maxHashKeyBytes = 2048
	maxSortKeyBytes = 1024
)

// checkKey validates a Key parameter: the key's attributes and nothing else.
func (t *table) checkKey(key attr.Item) error {
	return t.keys.check(key)
}

func (k keySchema) check(key attr.Item) error {
	attrs := k.attrs()
	if len(key) != len(attrs) {
		return validationError("The provided key element does not match the schema")
	}
	for i, a := range attrs {
		v := key[a.name]
		if v.Kind != a.kind {
			return validationError("The provided key element does not match the schema")
		}
		if isEmptyKey(v) {
			return emptyKeyError(a, v)
		}
		if err := checkKeySize(v, i == 0); err != nil {
			return err
		}
	}
	return nil
}

func isEmptyKey(v attr.Value) bool { return v.Kind != attr.KindN && v.Str == "" }

func emptyKeyError(a keyAttr, v attr.Value) error {
	return validationError("One or more parameter values are not valid. "+
		"The AttributeValue for a key attribute cannot contain an empty %s value. Key: %s", kindName(v.Kind), a.name)
}

func kindName(k attr.Kind) string {
	if k == attr.KindB {
		return "binary"
	}
	return "string"
}

func checkKeySize(v attr.Value, hash bool) error {
	switch {
	case v.Kind == attr.KindN:
		return nil
	case hash && len(v.Str) > maxHashKeyBytes:
		// The service's message lacks the blank too.
		return validationError("One or more parameter values were invalid: "+
			"Size of hashkey has exceeded the maximum size limit of%d bytes", maxHashKeyBytes)
	case !hash && len(v.Str) > maxSortKeyBytes:
		return validationError("One or more parameter values were invalid: "+
			"Aggregated size of all range keys has exceeded the size limit of %d bytes", maxSortKeyBytes)
	}
	return nil
}

// checkItem validates an item about to be put: the table's keys and those of its indexes.
func (t *table) checkItem(item attr.Item) error {
	for i, a := range t.keys.attrs() {
		v, ok := item[a.name]
		switch {
		case !ok:
			return validationError("One or more parameter values were invalid: Missing the key %s in the item", a.name)
		case v.Kind != a.kind:
			return validationError("One or more parameter values were invalid: "+
				"Type mismatch for key %s expected: %s actual: %s", a.name, a.kind, v.Kind)
		}
		if err := checkKeySize(v, i == 0); err != nil {
			return err
		}
	}
	return t.checkIndexKeys(nil, item)
}

// checkIndexKeys rejects values that an index could not hold. An absent attribute is fine: the item then stays out of
// the index. A value that is unchanged from old is fine too, because it may predate the index.
func (t *table) checkIndexKeys(old, item attr.Item) error {
	for _, x := range t.indexes {
		for i, a := range x.keys.attrs() {
			v, ok := item[a.name]
			switch {
			case !ok || v.Equal(old[a.name]):
				continue
			case v.Kind != a.kind:
				return validationError("One or more parameter values were invalid: "+
					"Type mismatch for Index Key %s Expected: %s Actual: %s IndexName: %s",
					a.name, a.kind, v.Kind, x.name)
			case isEmptyKey(v):
				return validationError("One or more parameter values are not valid. "+
					"A value specified for a secondary index key is not supported. "+
					"The AttributeValue for a key attribute cannot contain an empty %s value. "+
					"IndexName: %s, IndexKey: %s", kindName(v.Kind), x.name, a.name)
			}
			if err := checkKeySize(v, i == 0); err != nil {
				return err
			}
		}
	}
	return nil
}

// staleReadUndoEntry remembers what a write replaced, so that a stale read can undo it.
type staleReadUndoEntry struct {
	at  time.Time
	key rowKey
	old attr.Item
}

// saveOldItemForStaleReads notes a write for stale reads and forgets what is too old for any.
func (t *table) saveOldItemForStaleReads(k rowKey, old attr.Item, lag time.Duration) {
	if lag <= 0 {
		t.undoLog = nil
		return
	}
	now := time.Now()
	keep := 0
	for keep < len(t.undoLog) && now.Sub(t.undoLog[keep].at) > lag {
		keep++
	}
	t.undoLog = append(t.undoLog[keep:], staleReadUndoEntry{now, k, old})
}

// staleItem is the item as it was when the lag began.
func (t *table) staleItem(k rowKey, lag time.Duration) attr.Item {
	since := time.Now().Add(-lag)
	for _, c := range t.undoLog {
		if c.at.After(since) && c.key == k {
			return c.old
		}
	}
	return t.rows.get(k)
}

// staleCopy is the whole table as it was when the lag began; the table itself while
// nothing was written since.
func (t *table) staleCopy(lag time.Duration) *table {
	since := time.Now().Add(-lag)
	first := len(t.undoLog)
	for first > 0 && t.undoLog[first-1].at.After(since) {
		first--
	}
	if lag <= 0 || first == len(t.undoLog) {
		return t
	}
	past := *t
	for i, bucket := range t.rows.buckets {
		past.rows.buckets[i] = append([]row(nil), bucket...)
	}
	for i := len(t.undoLog) - 1; i >= first; i-- {
		past.rows.put(t.undoLog[i].key, t.undoLog[i].old)
	}
	past.indexes = make([]*globalSecondaryIndex, len(t.indexes))
	for i, x := range t.indexes {
		copied := &globalSecondaryIndex{name: x.name, keys: x.keys, projection: x.projection}
		copied.backfill(&past)
		past.indexes[i] = copied
	}
	return &past
}

// backfill builds the index from the table's items.
func (g *globalSecondaryIndex) backfill(t *table) {
	for r := range t.rows.ascendFrom(rowKey{}) {
		g.replace(t, nil, r.item)
	}
}
