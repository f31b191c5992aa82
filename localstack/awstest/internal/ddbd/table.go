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

// keySchema is a partition key and, if sort.name is set, a sort key.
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

// extractKey returns the key attributes of item.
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
//   - Each index holds exactly the items that have its keys, so every write must go through putOrDeleteItem.
//   - A stored item is never modified, only replaced, so responses and stale reads can share it without copying.
//   - undoLog is in chronological order and contains every write that a stale read may still have to undo.
type table struct {
	name, id          string
	arn               string
	created           time.Time
	definitions       []attributeDefinition
	keys              keySchema
	onDemand          bool
	throughput        throughput
	deletionProtected bool
	ttlAttribute      string // name of the TTL attribute, or "" if TTL is disabled
	indexes           []*globalSecondaryIndex
	rows              sortedRows
	undoLog           []staleReadUndoEntry
	usage             CapacityUsage
}

// findTable looks up a table by name or ARN. Its not-found error has the message that DynamoDB uses for item
// operations.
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

// findTableForControlPlane is like findTable, but uses the error message of table operations such as DescribeTable.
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
	i := slices.IndexFunc(t.indexes, func(g *globalSecondaryIndex) bool { return g.name == name })
	if i < 0 {
		return nil
	}
	return t.indexes[i]
}

type globalSecondaryIndex struct {
	name       string
	keys       keySchema
	projection indexProjection
	throughput throughput
	rows       sortedRows
}

// entryForItem returns the index's row key and entry for an item. Indexes are sparse, so the entry is nil if the item
// lacks the index's key attributes.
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

// encodePrimaryKey encodes a primary key as a single string. The partition key is length-prefixed so that distinct keys
// never collide.
func encodePrimaryKey(k rowKey) string {
	return string(binary.BigEndian.AppendUint16(nil, uint16(len(k.part)))) + k.part + k.sort
}

// putOrDeleteItem replaces the item under k in the table and all its indexes, or deletes it if item is nil.
func (t *table) putOrDeleteItem(k rowKey, old, item attr.Item) {
	t.rows.put(k, item)
	for _, g := range t.indexes {
		g.replace(t, old, item)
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

// checkKey validates a Key parameter, which must contain exactly the table's key attributes.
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
		// The missing space after "of" matches DynamoDB's own message.
		return validationError("One or more parameter values were invalid: "+
			"Size of hashkey has exceeded the maximum size limit of%d bytes", maxHashKeyBytes)
	case !hash && len(v.Str) > maxSortKeyBytes:
		return validationError("One or more parameter values were invalid: "+
			"Aggregated size of all range keys has exceeded the size limit of %d bytes", maxSortKeyBytes)
	}
	return nil
}

// checkItem validates the table and index key attributes of an item before it is written.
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
	for _, g := range t.indexes {
		for i, a := range g.keys.attrs() {
			v, ok := item[a.name]
			switch {
			case !ok || v.Equal(old[a.name]):
				continue
			case v.Kind != a.kind:
				return validationError("One or more parameter values were invalid: "+
					"Type mismatch for Index Key %s Expected: %s Actual: %s IndexName: %s",
					a.name, a.kind, v.Kind, g.name)
			case isEmptyKey(v):
				return validationError("One or more parameter values are not valid. "+
					"A value specified for a secondary index key is not supported. "+
					"The AttributeValue for a key attribute cannot contain an empty %s value. "+
					"IndexName: %s, IndexKey: %s", kindName(v.Kind), g.name, a.name)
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

// saveOldItemForStaleReads appends a write to the undo log and discards entries that are older than lag.
func (t *table) saveOldItemForStaleReads(k rowKey, old attr.Item, lag time.Duration) {
	if lag <= 0 {
		t.undoLog = nil
		return
	}
	now := time.Now()
	expired := 0
	for expired < len(t.undoLog) && now.Sub(t.undoLog[expired].at) > lag {
		expired++
	}
	t.undoLog = append(t.undoLog[expired:], staleReadUndoEntry{now, k, old})
}

// staleItem returns the item under k as it was at the current time minus lag.
func (t *table) staleItem(k rowKey, lag time.Duration) attr.Item {
	since := time.Now().Add(-lag)
	for _, e := range t.undoLog {
		if e.at.After(since) && e.key == k {
			return e.old
		}
	}
	return t.rows.get(k)
}

// staleCopy returns a copy of the table as it was at the current time minus lag, or t itself if nothing has been
// written since then.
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
	for i, g := range t.indexes {
		copied := &globalSecondaryIndex{name: g.name, keys: g.keys, projection: g.projection}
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
