package dynamo

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/store"
)

// This file encodes a [store.Record] as a DynamoDB item; decode.go does the reverse. Times (except the expiry) and
// durations are stored in milliseconds. Unset fields are omitted to keep items small, but an empty slice or map is
// stored so that it can be distinguished from nil.

// encodeRecord converts a record to an item for a table created by Setup. [layout.encode] adapts the item to other
// tables.
func encodeRecord(rec *store.Record) (item, error) {
	const usualTexts, usualNumbers = 14, 12
	e := itemEncoder{
		texts:   make([]types.AttributeValueMemberS, 0, usualTexts),
		numbers: make([]types.AttributeValueMemberN, 0, usualNumbers),
	}
	it := make(item, usualTexts+usualNumbers)
	e.putFields(it, recordFields, rec)
	it[attrID] = e.text(rec.Key.StoreID())
	if rec.Schema == 0 { // Write conditions compare the schema version, so store it even if it is zero.
		it[attrSchema] = e.number(0)
	}
	if shard := indexShard(rec); shard != "" {
		it[attrShard] = e.text(shard)
	}
	if !rec.ExpiresAt.IsZero() {
		expiry := expiryOf(rec)
		if expiry <= 0 || expiry >= maxExpirySeconds {
			return nil, fmt.Errorf("ExpiresAt is %v, which is outside the supported range", rec.ExpiresAt)
		}
		it[attrExpiresAt] = e.number(expiry)
	}
	return it, nil
}

// An itemEncoder builds the attribute values of one item. It takes string and number values from two preallocated
// slices, because allocating them individually would account for most of a write's allocations.
type itemEncoder struct {
	texts   []types.AttributeValueMemberS
	numbers []types.AttributeValueMemberN
}

// putFields encodes a struct's fields into the item, skipping those that are unset. from must point to the struct.
func (e *itemEncoder) putFields(it item, fields []storedField, from any) {
	v := reflect.ValueOf(from).Elem()
	for _, f := range fields {
		if field := v.FieldByIndex(f.index); !isUnset(field) {
			it[f.name] = e.value(field)
		}
	}
}

func isUnset(v reflect.Value) bool {
	if v.Kind() != reflect.Struct {
		return v.IsZero()
	}
	t, isTime := reflect.TypeAssert[time.Time](v)
	return isTime && t.IsZero() // v.IsZero would miss a zero time that has a location.
}

func (e *itemEncoder) value(v reflect.Value) types.AttributeValue {
	if v.Kind() == reflect.String {
		return e.text(v.String())
	}
	switch p := v.Addr().Interface().(type) {
	case *time.Time:
		return e.number(p.UnixMilli())
	case *time.Duration:
		return e.number(p.Milliseconds())
	case *int, *int64:
		return e.number(v.Int())
	case *store.AttentionReason:
		return e.number(int64(*p))
	case *store.State:
		return e.text(p.String())
	case *store.StepState:
		return e.text(p.String())
	case *store.RecoveryMode:
		return e.text(p.String())
	case *bool:
		return &types.AttributeValueMemberBOOL{Value: *p}
	case *[]byte:
		return &types.AttributeValueMemberB{Value: *p}
	case *map[string]string:
		return encodeStringMap(*p)
	case *[]store.Step:
		return e.steps(*p)
	case **store.Result:
		return e.nested(resultFields, *p)
	case *[]store.OutboxMessage:
		return encodeList(e, messageFields, *p)
	case *[]store.HistoryEntry:
		return encodeList(e, historyFields, *p)
	}
	panic("dynamo: cannot encode type " + v.Type().String()) // Unreachable: a test encodes every field.
}

func (e *itemEncoder) nested(fields []storedField, from any) types.AttributeValue {
	it := item{}
	e.putFields(it, fields, from)
	return &types.AttributeValueMemberM{Value: it}
}

func encodeList[T any](e *itemEncoder, fields []storedField, elements []T) types.AttributeValue {
	list := make([]types.AttributeValue, len(elements))
	for i := range elements {
		list[i] = e.nested(fields, &elements[i])
	}
	return &types.AttributeValueMemberL{Value: list}
}

func (e *itemEncoder) text(v string) types.AttributeValue {
	if len(e.texts) == cap(e.texts) || !utf8.ValidString(v) {
		return stringOrBinaryValue(v)
	}
	e.texts = append(e.texts, types.AttributeValueMemberS{Value: v})
	return &e.texts[len(e.texts)-1]
}

func (e *itemEncoder) number(v int64) types.AttributeValue {
	if len(e.numbers) == cap(e.numbers) {
		return numberValue(v)
	}
	e.numbers = append(e.numbers, types.AttributeValueMemberN{Value: strconv.FormatInt(v, 10)})
	return &e.numbers[len(e.numbers)-1]
}

// encodeStringMap encodes m as a list of alternating names and values, because not every Go string is a valid key in a
// DynamoDB map.
func encodeStringMap(m map[string]string) types.AttributeValue {
	list := make([]types.AttributeValue, 0, 2*len(m))
	for _, name := range slices.Sorted(maps.Keys(m)) {
		list = append(list, stringOrBinaryValue(name), stringOrBinaryValue(m[name]))
	}
	return &types.AttributeValueMemberL{Value: list}
}

// stringOrBinaryValue encodes v as a string, or as binary if it is not valid UTF-8. Headers and error messages can
// contain arbitrary bytes, and the SDK would silently replace invalid ones with U+FFFD.
func stringOrBinaryValue(v string) types.AttributeValue {
	if !utf8.ValidString(v) {
		return &types.AttributeValueMemberB{Value: []byte(v)}
	}
	return &types.AttributeValueMemberS{Value: v}
}

func numberValue(v int64) types.AttributeValue {
	return &types.AttributeValueMemberN{Value: strconv.FormatInt(v, 10)}
}
